package outages_test

import (
	"context"
	"database/sql"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// unlimited lifts the library's fixed limits, so that only the limit under test can end a call to a silent server.
func unlimited(d *timing.Durations) {
	d.Statement, d.ProbeTimeout, d.Idle, d.CloseGrace, d.CloseTimeout = time.Hour, time.Hour, time.Hour, time.Hour, time.Hour
}

// awaitReturn returns the error of fn, and fails the test if fn does not return.
func awaitReturn(t *testing.T, what string, fn func() error) error {
	t.Helper()

	return require.Await(t, what, running.Go(fn))
}

// silentDB returns a database behind a wire that can fall silent, and the same without it.
func silentDB(t *testing.T, driver testdb.Engine) (db, direct *testdb.DB, line *wire.Wire) {
	t.Helper()

	direct = testdb.OpenWithEffects(t, driver)
	direct.New(t)

	line = newWire(t, hostOf(t, direct.DSN))
	db = testdb.Reopen(t, driver, through(t, direct.DSN, line), direct.Schema)
	t.Cleanup(line.Speak) // a test that fails in silence would never close its pool with lib/pq

	return db, direct, line
}

// lib/pq 620, 450
func TestLimitsHoldWhileTheServerIsSilent(t *testing.T) {
	t.Parallel()

	for _, driver := range append(slices.Clip(testdb.Servers), traced) {
		limitsHold(t, driver, "after a statement")
		limitsHold(t, driver, "before a statement")
		limitsHold(t, driver, "before one whose context never ends") // as that of a stored message, without the middleware
	}
}

// limitsHold has the server fall silent before or after a handler's statement in InTx.
func limitsHold(t *testing.T, driver testdb.Engine, when string) {
	t.Helper()
	t.Run(driver.Name+", "+when, func(t *testing.T) {
		t.Parallel()

		db, _, line := silentDB(t, driver)
		db.SetTiming(t, unlimited)

		hush := sync.OnceFunc(line.Hush)
		ib := db.New(t, inbox.WithTxTimeout(2*time.Second), fixture.Consumer("billing"))
		insert := db.InsertEffect()
		handle := ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			return nil, inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
				ctx := msg.Context()

				if msg.UUID == "falls silent" && when != "after a statement" {
					hush()
				}

				if when == "before one whose context never ends" {
					ctx = context.WithoutCancel(ctx)
				}

				_, err := tx.ExecContext(ctx, insert, msg.UUID)

				if msg.UUID == "falls silent" {
					hush()
				}

				return err
			})
		})

		// On a busy machine, an attempt may take longer than its limit.
		deliver := func(id string) {
			require.Eventually(t, "the event "+id+" is handled", func() bool {
				_, err := handle(message.NewMessage(id, nil))

				return err == nil
			})
		}

		deliver("before")

		for _, id := range []string{"falls silent", "begins in silence"} {
			err := awaitReturn(t, "an event that "+id, func() error {
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // which ends the waiting for the database
				defer cancel()

				_, err := handle(message.NewMessageWithContext(ctx, id, nil))

				return err
			})
			if err == nil {
				t.Errorf("an event that %s was handled", id)
			}
		}

		err := awaitReturn(t, "Ready", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()

			return ib.Ready(ctx)
		})
		if err == nil {
			t.Error("the inbox says that it is ready")
		}

		line.Speak()

		for _, id := range []string{"falls silent", "begins in silence"} {
			deliver(id)
		}

		db.RequireOnce(t, "before", "falls silent", "begins in silence")
	})
}

func TestAServiceGoesOnWhenASilentServerAnswersAgain(t *testing.T) {
	t.Parallel()

	for _, driver := range drivers {
		for name, stores := range map[string]bool{"same transaction": false, "stored": true} {
			t.Run(driver.Name+" "+name, func(t *testing.T) {
				t.Parallel()

				db, direct, line := silentDB(t, driver)
				db.SetMaxOpenConns(10)
				db.SetTiming(t, func(d *timing.Durations) { d.Statement, d.ProbeTimeout = 5*time.Second, 5*time.Second })

				s := newService(t, db, inbox.WithTxTimeout(2*time.Second))
				s.direct = direct

				broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, s.Log)

				var sub message.Subscriber = broker
				if stores {
					// Messages that were stored without an answer are handled when their lease has expired.
					sub = s.storing(t, broker, inbox.WithLease(5*time.Second))
				}

				s.run(t, sub)
				clients.Publish(t, broker, s.topic, "first")
				require.Eventually(t, "an event is handled", func() bool { return s.effects(t) == 1 })

				line.Hush()
				clients.Publish(t, broker, s.topic, running.Numbered("e%d", 100)...)
				require.EventuallyWithin(t, time.Minute, "the service notices", func() bool { return s.Log.Count(away) > 0 })
				line.Speak()

				start := time.Now()
				require.EventuallyWithin(t, 3*time.Minute, "everything is handled", func() bool { return s.effects(t) == 101 })
				t.Logf("handled %s after the server answered again", time.Since(start).Round(time.Millisecond))
				direct.RequireOnce(t, append(running.Numbered("e%d", 100), "first")...)
			})
		}
	}
}

func TestClosingEndsWhileTheServerIsSilent(t *testing.T) {
	t.Parallel()

	for _, driver := range drivers {
		t.Run(driver.Name, func(t *testing.T) {
			t.Parallel()

			const closeTimeout = 3 * time.Second

			db, _, line := silentDB(t, driver)
			db.SetTiming(t, unlimited)
			db.SetTiming(t, func(d *timing.Durations) { d.CloseGrace, d.CloseTimeout = closeTimeout/3, closeTimeout })

			s := newService(t, db, inbox.WithTxTimeout(2*time.Second))

			broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, s.Log)
			s.run(t, s.storing(t, broker))
			clients.Publish(t, broker, s.topic, "first")
			require.Eventually(t, "an event is handled", func() bool { return s.effects(t) == 1 })

			line.Hush()
			clients.Publish(t, broker, s.topic, running.Numbered("e%d", 10)...)

			require.OK(t, awaitReturn(t, "closing", func() error {
				s.stop()

				return nil
			}))
		})
	}
}
