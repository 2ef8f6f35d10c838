package outages_test

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestRefusalsOfACircuitBreakerCostNoAttempts(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.PQ)

	s := newService(t, db)

	const attempts, messages = 5, 20

	var refusals atomic.Int64

	often := func() bool { return refusals.Load() > attempts*messages }
	breaker := middleware.NewCircuitBreaker(gobreaker.Settings{Timeout: 5 * time.Second}) // opens after more than five failures
	call := breaker.Middleware(func(*message.Message) ([]*message.Message, error) {
		if !often() {
			return nil, errors.New("the provider is down")
		}

		return nil, nil
	})
	s.handler = func(msg *message.Message) error {
		_, err := call(msg)
		if errors.Is(err, gobreaker.ErrOpenState) {
			refusals.Add(1)
		}

		return err
	}

	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, s.Log)
	s.run(t, s.storing(t, broker, inbox.WithMaxAttempts(attempts), inbox.WithBackoff(10*time.Millisecond, 20*time.Millisecond)))
	clients.Publish(t, broker, s.topic, running.Numbered("e%d", messages)...)

	require.Eventually(t, "the breaker has refused events more often than they have attempts", often)
	require.Eventually(t, "everything is handled", func() bool { return s.effects(t) == messages })
	db.RequireOnce(t, running.Numbered("e%d", messages)...)
}

func TestADeadlineDuringAnOutageCostsNoAttempt(t *testing.T) {
	t.Parallel()

	db, direct, line := silentDB(t, testdb.PQ)
	s := fixture.New(t, db)
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	messages, _ := fixture.Subscribe(t, s.Inbox, broker, inbox.WithMaxAttempts(1), inbox.WithBackoff(10*time.Millisecond, 20*time.Millisecond))
	clients.Publish(t, broker, "orders", "e1")

	write := func(msg *message.Message, limit time.Duration) error {
		ctx, cancel := context.WithTimeout(msg.Context(), limit) // as middleware.Timeout does
		defer cancel()

		return inbox.InTx(ctx, func(tx *sql.Tx) error {
			return direct.WriteEffect(ctx, tx, msg.UUID)
		})
	}

	msg := require.Await(t, "the message", messages)

	line.LeadTo("127.0.0.1:1")
	line.Cut()
	require.Eventually(t, "the inbox misses its database", func() bool { return s.Log.Count(away) > 0 })
	require.ErrorNames(t, write(msg, 100*time.Millisecond), "waiting for the database")
	msg.Nack()
	line.LeadTo(hostOf(t, direct.DSN))

	msg = require.Await(t, "the message again", messages)
	require.OK(t, write(msg, require.Patience))
	msg.Ack()
	direct.RequireOnce(t, "e1")
}

func TestADeadlineOfTheHandlerCostsAnAttempt(t *testing.T) {
	t.Parallel()

	for _, driver := range drivers {
		t.Run(driver.Name, func(t *testing.T) {
			t.Parallel()

			db := testdb.Open(t, driver)
			broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
			messages, _ := fixture.Subscribe(t, db.New(t), broker, inbox.WithMaxAttempts(1))
			clients.Publish(t, broker, "orders", "e1")

			msg := require.Await(t, "the message", messages)

			ctx, cancel := context.WithTimeout(msg.Context(), 500*time.Millisecond)
			defer cancel()

			err := inbox.InTx(ctx, func(tx *sql.Tx) error {
				if _, err := tx.ExecContext(ctx, "SELECT pg_sleep(60)"); err != nil {
					return errors.New("too slow") // does not tell that the time is over
				}

				return nil
			})
			require.ErrorNames(t, err, "too slow")
			msg.Nack()

			require.Eventually(t, "it is a dead letter", func() bool {
				return db.Int(t, "SELECT count(*) FROM "+db.Table("inbox_payloads")+" WHERE dead_at IS NOT NULL") == 1
			})
		})
	}
}

func TestLockedTablesCostNoAttempts(t *testing.T) {
	t.Parallel()

	for _, driver := range drivers {
		t.Run(driver.Name, func(t *testing.T) {
			t.Parallel()

			patient := testdb.OpenWithEffects(t, driver)
			patient.New(t)

			db := testdb.Reopen(t, driver, patient.DSN+"&options=-c%20lock_timeout%3D20ms", patient.Schema)
			s := newService(t, db)

			var calls atomic.Int64

			s.handler = func(*message.Message) error {
				calls.Add(1)

				return nil
			}

			locked := db.Hold(t, "LOCK TABLE "+db.Table("effects"))

			broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, s.Log)
			s.run(t, s.storing(t, broker, inbox.WithMaxAttempts(3), inbox.WithConcurrency(16),
				inbox.WithBackoff(10*time.Millisecond, 20*time.Millisecond)))
			clients.Publish(t, broker, s.topic, running.Numbered("e%d", 10)...)
			require.Eventually(t, "there are more calls than attempts", func() bool { return calls.Load() > 10*10 })
			require.OK(t, locked.Rollback())
			require.Eventually(t, "everything is handled", func() bool { return s.effects(t) == 10 })
			db.RequireOnce(t, running.Numbered("e%d", 10)...)
		})
	}
}

// fillDisk has a database refuse inserts into tables as when its disk is full. It returns the database for the handlers, and a
// function that makes room again.
func fillDisk(t *testing.T, db *testdb.DB, tables ...string) (full *testdb.DB, free func()) {
	t.Helper()

	if db.Engine.Dialect == inbox.SQLite { // no page more than there are
		db.Exec(t, "CREATE TABLE ballast (content)")
		db.Exec(t, "INSERT INTO ballast VALUES (zeroblob(10000000))")
		db.Exec(t, "CREATE TRIGGER large AFTER INSERT ON effects BEGIN INSERT INTO ballast VALUES (zeroblob(100000)); END")

		return testdb.Reopen(t, db.Engine, db.DSN+"&_pragma=max_page_count(1)", db.Schema), func() { db.Exec(t, "DELETE FROM ballast") }
	}

	action := "FOR EACH ROW SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1021"

	if db.Engine.Dialect == inbox.Postgres {
		db.Exec(t, "CREATE FUNCTION "+db.Schema+".refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END'")
		action = "EXECUTE FUNCTION " + db.Schema + ".refuse()"
	}

	for _, table := range tables {
		db.Exec(t, "CREATE TRIGGER full_"+table+" BEFORE INSERT ON "+db.Table(table)+" "+action)
	}

	return db, func() {
		for _, table := range tables {
			drop := "DROP TRIGGER full_" + table
			if db.Engine.Dialect == inbox.Postgres {
				drop += " ON " + db.Table(table)
			}

			db.Exec(t, drop)
		}
	}
}

// A broker would deliver messages that are nacked again at once, and drop them after some deliveries.
func TestMessagesWaitWhileTheDiskIsFull(t *testing.T) {
	t.Parallel()

	for _, engine := range testdb.All {
		for name, stores := range map[string]bool{"same transaction": false, "stored": true} {
			t.Run(engine.Name+" "+name, func(t *testing.T) {
				t.Parallel()

				db := testdb.OpenWithEffects(t, engine)
				db.New(t)

				tables := []string{"effects"}
				if stores { // with dead letters, only the inbox's own probe establishes the outage
					tables = append(tables, "inbox_outputs")
				}

				full, free := fillDisk(t, db, tables...)
				s := newService(t, full)

				var calls atomic.Int64

				s.handler = func(*message.Message) error {
					calls.Add(1)

					return nil
				}

				broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, s.Log)

				var sub message.Subscriber = broker
				if stores {
					sub = s.storing(t, broker, inbox.WithMaxAttempts(1))
				}

				s.run(t, sub)
				clients.Publish(t, broker, s.topic, running.Numbered("e%d", 10)...)
				require.Eventually(t, "messages are held", func() bool { return calls.Load() > 3*10 || s.Log.Count(away) > 0 })
				free()
				require.Eventually(t, "everything is handled", func() bool { return s.effects(t) == 10 })
				full.RequireOnce(t, running.Numbered("e%d", 10)...)
				if s.Log.Count("Handler returned error") > 0 {
					t.Errorf("handlers have failed: %s", s.Log.Lines(watermill.ErrorLogLevel, ""))
				}
			})
		}
	}
}

// The server cannot see that a client's host is gone. The transaction carries a limit for being idle, so that another
// process gets the event after a minute.
func TestTransactionsOfAVanishedHostEnd(t *testing.T) {
	t.Parallel()

	for _, driver := range drivers {
		t.Run(driver.Name, func(t *testing.T) {
			t.Parallel()

			const idleLimit = 5 * time.Second

			db, direct, line := silentDB(t, driver)
			db.SetTiming(t, func(d *timing.Durations) { d.Idle = idleLimit })

			entered, leave := make(chan struct{}), make(chan struct{})

			vanishing := db.New(t, asBilling).Middleware(func(*message.Message) ([]*message.Message, error) {
				line.Hush()
				close(entered)
				<-leave

				return nil, errors.New("the host is gone")
			})
			gone := running.Go(func() error {
				_, err := vanishing(message.NewMessage("e1", nil))

				return err
			})

			require.Await(t, "the handler", entered)

			direct.SetTiming(t, unlimited)
			other := fixture.New(t, direct, asBilling)

			require.OK(t, awaitReturn(t, "another process", func() error {
				return other.Handle("e1", func(ctx context.Context) error { return other.WriteEffectInTx(ctx, "e1") })
			}))
			other.RequireOnce(t, "e1")
			line.Speak()
			close(leave)
			_ = require.Await(t, "the first process", gone)
		})
	}
}

// With some drivers, the error of a broken connection says no more than "conn closed".
func TestWorkIsRepeatedWhenItsConnectionBreaks(t *testing.T) {
	t.Parallel()

	for _, driver := range drivers {
		t.Run(driver.Name, func(t *testing.T) {
			t.Parallel()

			db := testdb.OpenWithEffects(t, driver)

			tables, err := store.ParseTables(db.Schema + ".inbox")
			require.OK(t, err)

			s := store.New(db.DB, postgres.Engine{}, tables, store.Settings{Unprepared: true, Logger: watermill.NopLogger{}})
			runs := 0

			require.OK(t, s.Outages.Hold(t.Context(), func() error {
				return s.Write(t.Context(), func(tx *store.Tx) error {
					_, err := tx.Exec(t.Context(), "INSERT INTO "+db.Table("effects")+" (event) VALUES ('e1')")

					if runs++; runs == 1 { // before the commit
						require.OK(t, tx.Conn.Raw(func(conn any) error { return conn.(io.Closer).Close() }))
					}

					return err
				})
			}))
			db.RequireOnce(t, "e1")
		})
	}
}
