package cli_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestRepair(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, allDialects, "find, edit, erase and cancel", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "e1", "e2", "e3")

		out, _ := s.run(t, done, "dead", "--payload=of e2", "--json")
		require.Equal(t, "match", object(t, out)["key"], any(keyOf("e2")))

		s.run(t, done, "edit", "e2", "--replace=secret", "--with=fixed")
		out, _ = s.run(t, done, "show", "e2", "--payload")
		require.Contains(t, out, "dead, attempt 1", "    no such customer", "UTC  edited", "original payload\nsecret payload of e2", "\nfixed payload of e2")
		s.work(t)

		s.run(t, negative, "erase", "e2")
		require.Equal(t, "original kept without --yes", s.entry(t, "e2").Original != nil, true)
		s.run(t, done, "erase", "e2", "--yes")
		require.Equal(t, "original kept", s.entry(t, "e2").Original != nil, false)

		out, tried := s.run(t, done, "requeue", "--payload=secret", "--limit=1", "--yes")
		requireLine(t, out, "1 requeued")
		requireLine(t, tried, keyOf("e1"))

		_, complaint := s.run(t, negative, "cancel", "e1", "e3")
		requireLine(t, complaint, `"e3"`, "nothing was cancelled", "inbox discard")
		s.run(t, done, "cancel", "e1")
		require.Equal(t, "cancelled event", s.entry(t, "e1").State, inbox.StateProcessed)
		require.Equal(t, "other event", s.entry(t, "e3").State, inbox.StateDead)
	})
}

func TestEdit(t *testing.T) {
	t.Parallel()

	const binaryPayload = "\x0a\x04typo\xff\r\n"

	s := newStation(t, testdb.Open(t, testdb.SQLite))
	testdb.Bury(t, s.ib, "billing", "orders", errors.New("no such domain"),
		message.NewMessage("binary", []byte(binaryPayload)), message.NewMessage("json", []byte(`["typo"]`)))

	raw, revision := s.run(t, done, "show", "binary", "--raw")
	require.Equal(t, "raw payload", raw, binaryPayload)

	file := writeFile(t, raw+"\x00")

	for want, args := range map[string][]string{
		"has changed":      {"edit", "binary", "--file", file, "--revision=older"},
		"corrupt":          {"edit", "binary", "--replace=typo", "--with=longer"},
		"valid JSON":       {"edit", "json", "--replace=]", "--with="},
		"does not contain": {"edit", "json", "--replace=other", "--with=x"},
	} {
		_, complaint := s.run(t, negative, args...)
		requireLine(t, complaint, want)
	}

	s.run(t, usage, "edit", "binary", "--file", file)
	s.run(t, done, "edit", "binary", "--file", file, "--revision", strings.Fields(revision)[1])
	require.Equal(t, "payload from the file", string(s.entry(t, "binary").Message.Payload), binaryPayload+"\x00")

	c := s.command("edit", "json")
	c.Env = append(c.Env, `VISUAL=sh -c 'text=$(sed s/typo/fixed/ "$0"); echo "$text" > "$0"'`)
	onTerminal(t, c)
	require.OK(t, c.Wait())
	require.Equal(t, "payload from the editor", string(s.entry(t, "json").Message.Payload), `["fixed"]`)
}

func TestEditRefusesAnotherEncoding(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, testdb.SQLite))
	testdb.Bury(t, s.ib, "billing", "orders", errors.New("no such name"),
		message.NewMessage("text", []byte("Müler\n")), message.NewMessage("json", []byte("[\"Müler\"]\n")))

	edit := func(id, payload string) []string {
		return []string{"edit", id, "--file", writeFile(t, payload), "--revision", s.entry(t, id).Revision}
	}

	for want, args := range map[string][]string{
		"UTF-8":           edit("json", "[\"M\xfcller\"]\n"),
		"UTF-16":          edit("text", "\xff\xfeM\x00\n\x00"),
		"byte order mark": edit("text", "\ufeffMüller\n"),
		"from LF to CRLF": edit("text", "Müller\r\n"),
	} {
		_, complaint := s.run(t, negative, args...)
		requireLine(t, complaint, want, "--force")
	}

	s.run(t, done, edit("json", "[\"Müller\"]\r\n")...)
	s.run(t, done, append(edit("text", "M\xfcller\n"), "--force")...)
}

func TestDeadShowsTheRootCause(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, testdb.SQLite))
	cause := errors.New(strings.Repeat("calling the next layer: ", 200) + "NXDOMAIN")
	testdb.Bury(t, s.ib, "billing", "orders", cause, message.NewMessage("e1", nil))

	out, _ := s.run(t, done, "dead")
	require.Contains(t, out, "NXDOMAIN\n")

	c := s.command("dead")
	shown := onTerminal(t, c)
	require.OK(t, c.Wait())
	require.Eventually(t, "the terminal shows the cause", func() bool { return strings.Contains(shown.String(), "NXDOMAIN") })
	requireFits(t, strings.ReplaceAll(shown.String(), "\r", ""), "inbox dead ")
}
