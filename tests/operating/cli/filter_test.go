package cli_test

import (
	"errors"
	"regexp"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestErrorFilterReportsMatchesInAnotherCase(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, testdb.SQLite))
	for id, cause := range map[string]string{"e1": "délai", "e2": "DÉLAI", "e3": "refused"} {
		testdb.Bury(t, s.ib, "billing", "orders", errors.New(cause), message.NewMessage(id, nil))
	}

	out, warning := s.run(t, done, "dead", "--error=délai", "--json")
	requireLine(t, out, keyOf("e1"))
	requireLine(t, warning, "skipped 1 event ", "--ignore-case")

	out, warning = s.run(t, done, "discard", "--error=délai", "--yes")
	requireLine(t, out, "1 discarded")
	requireLine(t, warning, "skipped 1 event ", "--ignore-case")

	_, warning = s.run(t, negative, "dead", "--error=délai")
	require.Contains(t, warning, "--ignore-case")
	_, warning = s.run(t, negative, "dead", "--error=délai", "--consumer=mailer")
	requireLine(t, warning, "no dead letter matches")

	out, warning = s.run(t, done, "discard", "--error=Délai", "--ignore-case", "--yes")
	require.Equal(t, "output", out+warning, "1 discarded\n")
	s.run(t, usage, "discard", "--all", "--ignore-case", "--yes")
}

func TestPayloadFilterKeepsAllJSONFields(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, testdb.SQLite))
	s.bury(t, "e1")

	listed, _ := s.run(t, done, "dead", "--json")
	found, _ := s.run(t, done, "dead", "--json", "--payload=e1")
	require.Equal(t, "dead letter", found, listed)
}

func TestPrintedErrorsKeepTheirSpaces(t *testing.T) {
	t.Parallel()

	const cause = "ERROR:  deadlock detected" // a copy with one space would not match --error

	s := newStation(t, testdb.Open(t, testdb.SQLite))
	testdb.Bury(t, s.ib, "billing", "orders", errors.New(cause), message.NewMessage("e1", nil))

	out, _ := s.run(t, done, "show", "e1")
	require.Contains(t, out, "last error    "+cause)

	c := s.command("dead")
	shown := onTerminal(t, c)
	require.OK(t, c.Wait())
	require.Eventually(t, "the terminal shows the error", func() bool { return strings.Contains(shown.String(), "detected") })
	require.Contains(t, shown.String(), cause)
}

func TestBlockedKeys(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, anyEngine()))
	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	stored, _ := fixture.Subscribe(t, s.ib, broker, inbox.WithMaxAttempts(1), inbox.WithStrictOrder(),
		inbox.WithOrderingKey(func(msg *message.Message) string { return msg.UUID[:1] }))

	dead := []string{"a-placed", "b-placed", "c-placed", "d-placed"}
	for _, id := range dead {
		require.OK(t, broker.Publish("orders", message.NewMessage(id, nil)))
		(<-stored).Nack()
		require.Eventually(t, id+" blocks its key", func() bool { return s.entry(t, id).Blocking })
	}

	require.OK(t, broker.Publish("orders", message.NewMessage("a-paid", nil), message.NewMessage("running", nil)))

	defer (<-stored).Nack()

	out, _ := s.run(t, done, "dead", "--blocking")
	require.Equal(t, "dead letters, oldest first", regexp.MustCompile(`.-placed`).FindAllString(out, -1), dead)

	out, _ = s.run(t, done, "show", " a-paid ")
	require.Contains(t, out, "after earlier events of its ordering key")

	out, warning := s.run(t, done, "cancel", "--all", "--yes")
	requireLine(t, out, "1 cancelled")
	requireLine(t, warning, "1 event could not be cancelled")
}
