// Package erasure_test tests that an erasure leaves a person's data in no table, in each state of an event and through each tool.
package erasure_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Each of a person's data has a marker, such as "ann@payload". Ann asks for the erasure, and Bob's data must stay.
const (
	ann, bob = "ann@", "bob@"
	id       = "e1"
)

var parts = []string{"payload", "metadata", "error", "result", "output"}

// service handles the messages of Ann and Bob, which all have the same id.
type service struct {
	*fixture.Service

	t     testing.TB
	event inbox.Event
	calls int
}

func newService(t testing.TB, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	db.SetDuration(t, "Refusal", time.Nanosecond)
	db.SetDuration(t, "Heartbeat", 20*time.Millisecond)

	opts = append([]inbox.Option{fixture.Consumer("billing"), fixture.Source("orders")}, opts...)

	return &service{Service: fixture.New(t, db, opts...), t: t, event: inbox.Event{Consumer: "billing", Source: "orders", ID: id}}
}

// newEmptyService also deletes what an earlier service has left in the tables.
func newEmptyService(t *testing.T, db *testdb.DB, opts ...inbox.Option) *service {
	t.Helper()

	s := newService(t, db, opts...)
	for _, table := range []string{"inbox", "inbox_payloads", "inbox_outputs", "inbox_steps", "inbox_upkeep"} {
		db.Exec(t, "DELETE FROM "+db.Table(table))
	}

	return s
}

func messageOf(person string) *message.Message {
	msg := message.NewMessage(id, []byte(person+"payload"))
	msg.Metadata.Set("customer", person+"metadata")

	return msg
}

func personOf(msg *message.Message) string { return string(msg.Payload[:len(ann)]) }

// ending is the last step of a handler, which has saved its result before.
type ending func(msg *message.Message) error

func succeed(*message.Message) error { return nil }

func fail(msg *message.Message) error { return errors.New("no account of " + personOf(msg) + "error") }

func (s *service) refuse(msg *message.Message) error {
	return errors.Join(s.Write(context.Background(), "without the context"), fail(msg))
}

func keepResult(msg *message.Message) error {
	_, err := inbox.Once(msg.Context(), "charge", func(context.Context) ([]byte, error) { return []byte(personOf(msg) + "result"), nil })

	return err
}

// deliver calls the handler under the middleware, where SQLite allows no Once. Nothing publishes the output.
func (s *service) deliver(msg *message.Message, end ending) error {
	_, err := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		s.calls++

		if s.Engine.Dialect != inbox.SQLite {
			require.OK(s.t, keepResult(msg))
		}

		return []*message.Message{message.NewMessage("invoice", []byte(personOf(msg)+"output"))}, end(msg)
	})(msg)

	return err
}

func (s *service) handle(person string) { require.OK(s.t, s.deliver(messageOf(person), succeed)) }

// handleQuietly leaves no output, which would keep the record from being purged.
func (s *service) handleQuietly(person string) {
	require.OK(s.t, fixture.Handle(s.Inbox, messageOf(person), func(context.Context) error { return nil }))
}

// collide sends the recorded id with another payload of a person.
func (s *service) collide(person string) {
	msg := messageOf(person)
	msg.Payload = append(msg.Payload, " again"...)

	require.OK(s.t, s.deliver(msg, succeed))
}

func (s *service) leaveRefused(person string) {
	require.ErrorIs(s.t, s.deliver(messageOf(person), s.refuse), inbox.ErrRefused)
}

// store lets Ann's message fail once behind a subscriber, after its handler has saved a result.
func (s *service) store(opts ...inbox.SubscriberOption) {
	orders, router := running.NewBroker(), running.NewRouter(s.t)

	stored, err := s.Inbox.Subscriber("billing", orders, opts...)
	require.OK(s.t, err)

	router.AddMiddleware(inbox.RecordErrors)
	router.AddConsumerHandler("billing", "orders", stored, func(msg *message.Message) error {
		return errors.Join(keepResult(msg), fail(msg))
	})

	defer running.Run(s.t, router)()

	orders.Deliver(s.t, messageOf(ann))
	s.awaitRow("inbox_payloads", ann+"error")
}

func (s *service) report() { s.reportErrorOf(ann) }

// reportErrorOf lets the heartbeat store the error of a failing event, and then stops the process, whose heartbeat stays.
func (s *service) reportErrorOf(person string) {
	defer fixture.StartUpkeep(s.t, s.Inbox)()

	s.awaitRow("inbox_upkeep", person+"error")
}

func (s *service) awaitRow(table, text string) {
	require.Eventually(s.t, text+" in "+table, func() bool {
		return slices.ContainsFunc(s.rowsWith(text), func(row string) bool { return strings.HasPrefix(row, table+":") })
	})
}

func (s *service) rowsWith(marker string) []string {
	return slices.DeleteFunc(strings.Split(s.Dump(s.t), "\n"), func(row string) bool { return !strings.Contains(row, marker) })
}

// partsOf returns which of a person's markers are in some table.
func (s *service) partsOf(person string) string {
	dump := s.Dump(s.t)

	return strings.Join(slices.DeleteFunc(slices.Clone(parts), func(part string) bool { return !strings.Contains(dump, person+part) }), " ")
}

// letterOf returns the key of a person's stored letter.
func (s *service) letterOf(person string) inbox.Key {
	letters := testdb.Dead(s.t, s.Inbox)
	i := slices.IndexFunc(letters, func(e inbox.Entry) bool { return personOf(e.Message) == person })
	require.Equal(s.t, "a letter of "+person, i >= 0, true)

	return letters[i].Key
}

func (s *service) discard(key inbox.Key) inbox.Key {
	n, err := s.Inbox.Discard(s.t.Context(), key)
	require.OK(s.t, err)
	require.Equal(s.t, "discarded", n, 1)

	return key
}

// purge waits until the purge has deleted a number of records, because SQLite's clock counts milliseconds.
func (s *service) purge(records int64) {
	require.Eventually(s.t, "the purge", func() bool {
		n, err := s.Inbox.Purge(s.t.Context(), 0)
		require.OK(s.t, err)

		records -= n

		return records == 0
	})
}

func (s *service) forget() {
	known, err := s.Inbox.Forget(s.t.Context(), s.event)
	require.OK(s.t, err)
	require.Equal(s.t, "forgotten", known, true)
}
