package replay_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// accountOf returns a message's ordering key.
func accountOf(msg *message.Message) string { return msg.Metadata.Get("account") }

// send publishes an event of an account for each value, with the value as its id and its payload.
func (s *service) send(account string, values ...string) {
	s.t.Helper()

	for _, value := range values {
		msg := message.NewMessage(value, []byte(value))
		msg.Metadata = message.Metadata{"account": account, kafka.MetadataRecordKey: account}
		running.Publish(s.t, s.publisher, s.topic, msg)
	}
}

// start runs one instance of the view, to whose router add adds the handler.
func (s *service) start(add func(instance *fixture.Service, router *message.Router, sub message.Subscriber)) (stop func()) {
	instance, router := fixture.New(s.t, s.db), running.NewRouter(s.t)
	router.AddPlugin(instance.Inbox.Plugin)

	sub, err := s.subscriber("view")
	running.CloseLater(s.t, sub, err)
	add(instance, router, sub)

	return running.Run(s.t, router)
}

// history is a table that keeps the order and the times of the handlers' writes.
type history struct {
	t     *testing.T
	db    *testdb.DB
	table string
}

func newHistory(t *testing.T, db *testdb.DB) history {
	h := history{t, db, db.Table("history")}
	db.Exec(t, "CREATE TABLE "+h.table+" (n serial, at timestamptz DEFAULT clock_timestamp(), account text, event text, value text)")

	return h
}

func (h history) write(ctx context.Context, instance *fixture.Service, account, event, value string) error {
	_, err := instance.Inbox.DB().ExecContext(ctx, "INSERT INTO "+h.table+" (account, event, value) VALUES ($1, $2, $3)", account, event, value)

	return err
}

func (h history) of(account string) []string {
	return h.db.Lines(h.t, "SELECT value FROM "+h.table+" WHERE account = '"+account+"' ORDER BY n")
}

func (h history) await(account, value string) {
	h.t.Helper()

	require.Eventually(h.t, account+" to have "+value, func() bool { return slices.Contains(h.of(account), value) })
}

// check reports an error unless an account has exactly these values. The test goes on, so that it shows all wrong accounts.
func (h history) check(account string, want ...string) {
	h.t.Helper()

	if got := h.of(account); !slices.Equal(got, want) {
		h.t.Errorf("the account %s has %q, want %q", account, got, want)
	}
}

// firstTime returns the time of the oldest row.
func (h history) firstTime() string {
	return h.db.Lines(h.t, fmt.Sprintf(`SELECT to_char(min(at) AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"') FROM %s`, h.table))[0]
}
