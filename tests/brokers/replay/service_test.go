package replay_test

import (
	"bytes"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/cmd/inbox/cli"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// quote returns a text that the page must have, with the test's values in place of the page's.
func quote(t *testing.T, text string, oldNew ...string) string {
	t.Helper()

	page, err := os.ReadFile("../../../docs/replay.md")
	require.OK(t, err)
	require.Equal(t, "the page has "+text, strings.Contains(string(page), text), true)

	return strings.NewReplacer(oldNew...).Replace(text)
}

// mark returns a time between what has happened and what follows, even on Kafka, which counts milliseconds.
func mark(t *testing.T) string {
	t.Helper()

	next := time.Now().Truncate(time.Millisecond).Add(time.Millisecond)
	require.Eventually(t, "the next millisecond", func() bool { return time.Now().After(next) })

	return next.UTC().Format("2006-01-02T15:04:05.000Z")
}

// service has the consumers view and audit. The view's effect is "VERSION ID", and the audit's is "audit ID".
type service struct {
	broker

	t         *testing.T
	db        *testdb.DB
	topic     string
	published []string
}

// deployment is two running instances of a version.
type deployment struct {
	t     *testing.T
	logs  []fixture.Log
	stops []func()
	acked sync.Map // by "CONSUMER ID", whether the handler ran or not
}

// deploy gives the audit a new group, so that only its records keep it from running again.
func (s *service) deploy(version string) *deployment {
	d := &deployment{t: s.t}

	for range 2 {
		instance, router := fixture.New(s.t, s.db), running.NewRouter(s.t)
		router.AddMiddleware(d.noteAcks, instance.Inbox.Middleware)
		router.AddPlugin(instance.Inbox.Plugin)

		add := func(consumer, group, label string) {
			sub, err := s.subscriber(group)
			running.CloseLater(s.t, sub, err)
			router.AddConsumerHandler(consumer, s.topic, sub, func(msg *message.Message) error {
				return instance.Write(msg.Context(), label+" "+msg.UUID)
			})
		}
		add("view", "view", version)
		add("audit", "audit-"+version, "audit")

		d.logs = append(d.logs, instance.Log)
		d.stops = append(d.stops, running.Run(s.t, router))
	}

	return d
}

func (s *service) publish(to *deployment, ids ...string) {
	s.t.Helper()

	for _, id := range ids {
		running.Publish(s.t, s.publisher, s.topic, message.NewMessage(id, []byte("{}")))
	}

	s.published = append(s.published, ids...)
	to.await("view", ids...)
	to.await("audit", ids...)
}

// requireView fails unless the view has exactly these effects, and the audit has run once for each event.
func (s *service) requireView(effects ...string) {
	s.t.Helper()

	for _, id := range s.published {
		effects = append(effects, "audit "+id)
	}

	s.db.RequireOnce(s.t, effects...)
}

// inbox runs a command that must have this result, and returns its output.
func (s *service) inbox(line string, wantCode int, wantText string) string {
	s.t.Helper()

	code, told := s.try(line)
	if code != wantCode || !strings.Contains(told, wantText) {
		s.t.Fatalf("%s: got the exit code %d, want %d and %q\n%s", line, code, wantCode, wantText, told)
	}

	return told
}

func (s *service) try(line string) (code int, told string) {
	env := map[string]string{"INBOX_DSN": s.db.DSN, "INBOX_TABLE": s.db.Inbox()}
	getenv := func(name string) string { return env[name] }

	var out, complaints bytes.Buffer

	code = cli.Run(s.t.Context(), strings.Fields(line)[1:], getenv, new(bytes.Buffer), &out, &complaints)

	return code, out.String() + complaints.String()
}

// count returns the page's command for a window that begins at this time, or that long ago.
func (s *service) count(since string) string {
	s.t.Helper()

	return quote(s.t, "inbox forget --consumer view --since 2027-01-08T09:00:00Z", "2027-01-08T09:00:00Z", since)
}

// forget takes steps 2 and 3 for a window that needs no further answer, and returns the last output.
func (s *service) forget(count, events string) string {
	s.t.Helper()

	return s.inbox(count+flagsIn(s.t, s.inbox(count, 1, events+" to forget")), 0, events+" forgotten")
}

// flagsIn returns the flags that a count tells the operator to add.
func flagsIn(t *testing.T, told string) string {
	t.Helper()

	quote(t, "Add the flags that it prints.")
	require.Contains(t, told, ", add: ")
	_, flags, _ := strings.Cut(told, ", add:")

	return flags
}

func (d *deployment) noteAcks(next message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		outputs, err := next(msg)
		if err == nil {
			d.acked.Store(message.HandlerNameFromCtx(msg.Context())+" "+msg.UUID, true)
		}

		return outputs, err
	}
}

func (d *deployment) hasAcked(consumer, id string) bool {
	_, ok := d.acked.Load(consumer + " " + id)

	return ok
}

func (d *deployment) await(consumer string, ids ...string) {
	d.t.Helper()

	for _, id := range ids {
		require.Eventually(d.t, consumer+" to ack "+id, func() bool { return d.hasAcked(consumer, id) })
	}
}

func (d *deployment) hasNoted(words ...string) bool {
	matches := func(entry watermill.CapturedMessage) bool { return fixture.Matches(entry, words...) }

	return slices.ContainsFunc(d.logs, func(log fixture.Log) bool {
		return slices.ContainsFunc(log.Captured()[watermill.InfoLogLevel], matches)
	})
}

func (d *deployment) stop() {
	for _, stop := range d.stops {
		stop()
	}
}
