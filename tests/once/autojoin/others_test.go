package autojoin_test

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// elsewhere calls fn on another goroutine, and waits for it.
func elsewhere(fn func() error) error {
	return running.Concurrently(1, func(int) error { return fn() })
}

func TestTheWorkOfOthersStaysOutside(t *testing.T) {
	t.Parallel()

	on(t, testdb.Servers, "for a request on a Conn that a handler has used", func(t *testing.T, s *service) {
		conn, err := s.joined.Conn(t.Context())
		require.OK(t, err)

		defer conn.Close()

		s.fail(t, func(context.Context) error {
			handlerErr := s.WriteEffect(t.Context(), conn, "handler")

			return errors.Join(handlerErr, elsewhere(func() error { return s.WriteEffect(t.Context(), conn, "request") }))
		})
		s.RequireOnce(t, "request")
	})

	on(t, testdb.Servers, "for a handler of an inbox on the same tables without the option", func(t *testing.T, s *service) {
		plain := fixture.New(t, s.DB, fixture.Consumer("shipping"), inbox.WithoutWarnings("write-without-context"))
		recordFailure := func(context.Context) error { return errors.Join(s.write("failure"), errFailed) }

		require.ErrorIs(t, s.handle(func(context.Context) error {
			return elsewhere(func() error { return plain.Handle("e1", recordFailure) })
		}), errFailed)
		s.RequireOnce(t, "failure")
	})

	on(t, testdb.Servers, "for a message with WithoutTx whose broker is a table", func(t *testing.T, s *service) {
		alerts := s.newPublisher(t, "alerts", &running.Sink{Check: func(_ string, msg *message.Message) error { return s.write(msg.UUID) }})

		s.fail(t, func(ctx context.Context) error {
			return alerts.Publish("alerts", message.NewMessageWithContext(inbox.WithoutTx(ctx), "alert", nil))
		})
		s.RequireOnce(t, "alert")
	})

	on(t, testdb.Servers, "for a shared read only on the pool", func(t *testing.T, s *service) {
		count := func(db *sql.DB) (n int) {
			require.OK(t, db.QueryRow("SELECT count(*) FROM "+s.Table("effects")).Scan(&n))

			return n
		}

		s.fail(t, func(context.Context) error {
			require.OK(t, s.write("uncommitted"))
			require.Equal(t, "the rows on the pool and on ib.DB()", []int{count(s.DB.DB), count(s.joined)}, []int{0, 1})

			return nil
		})
	})
}

func TestAutoInitializeSchemaOnMySQL(t *testing.T) {
	t.Parallel()

	for name, onPool := range map[string]bool{"repeats a failed event on ib.DB()": false, "repeats a failed event on the pool": true} {
		on(t, []testdb.Engine{testdb.MySQL}, name, func(t *testing.T, s *service) {
			db := s.joined
			if onPool {
				db = s.DB.DB
			}

			schema := wsql.DefaultMySQLSchema{GenerateMessagesTableName: func(string) string { return s.Table("outbox") }}
			publisher, err := wsql.NewPublisher(wsql.BeginnerFromStdSQL(db), wsql.PublisherConfig{SchemaAdapter: schema, AutoInitializeSchema: true}, nil)
			require.OK(t, err)

			t.Cleanup(func() { require.OK(t, publisher.Close()) })

			deliver := func(rest func() error) error {
				return s.Handle("e1", func(context.Context) error {
					return errors.Join(publisher.Publish("invoices", message.NewMessage("invoice", []byte("{}"))), rest())
				})
			}

			require.Equal(t, "the first attempt fails", deliver(func() error { return errFailed }) != nil, true)
			require.OK(t, deliver(func() error { return s.write("the rest") }))
			require.Equal(t, "writes of the rest", s.Effects(t)["the rest"], 1)
		})
	}
}

func TestMessagesOfABatchFunctionNeedTheirEventsContext(t *testing.T) {
	t.Parallel()

	type tenantKey struct{}

	for name, passes := range map[string]bool{"or they get the first event's values": false, "to get its values": true} {
		testdb.ForEachDialect(t, name, func(t *testing.T, db *testdb.DB) {
			db.SetMaxOpenConns(1)

			s := newService(t, db, inbox.WithBatching(8))

			var wrong atomic.Int64

			mails := s.newPublisher(t, "mails", &running.Sink{Check: func(_ string, msg *message.Message) error {
				if msg.Context().Value(tenantKey{}) != string(msg.Payload) {
					wrong.Add(1)
				}

				return nil
			}})

			collect := inbox.Batch(func(_ context.Context, _ *sql.Tx, events []*message.Message) (err error) {
				for _, event := range events {
					mail := message.NewMessage(event.UUID, []byte(events[0].UUID)) // the payload is the expected tenant
					if passes {
						mail = message.NewMessageWithContext(event.Context(), event.UUID, []byte(event.UUID))
					}

					err = errors.Join(err, mails.Publish("mails", mail))
				}

				return err
			})
			handle := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, collect(msg) })
			ids := running.Numbered("e%d", 32)

			require.OK(t, running.Concurrently(len(ids), func(i int) error {
				return errorOf(handle(message.NewMessageWithContext(context.WithValue(t.Context(), tenantKey{}, ids[i]), ids[i], nil)))
			}))
			require.Equal(t, "messages with an unexpected tenant", wrong.Load(), 0)
		})
	}
}
