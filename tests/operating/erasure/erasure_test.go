package erasure_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/faultdriver"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Each state is erased in each way, by each of its names.
func TestAnErasureLeavesNothing(t *testing.T) {
	t.Parallel()

	for name, c := range states {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			for _, engine := range testdb.Included(t, testdb.Dialects(len(name))...) {
				t.Run(engine.Name, func(t *testing.T) {
					t.Parallel()
					eraseInEachWay(t, testdb.OpenWithEffects(t, engine), c)
				})
			}
		})
	}
}

func eraseInEachWay(t *testing.T, db *testdb.DB, c state) {
	t.Helper()

	var names []inbox.Key

	check := func(way string, erase func(s *service) bool) {
		s := newEmptyService(t, db, c.options...)
		names = c.arrange(s)
		withoutResult := strings.NewReplacer(" result", "", "result ", "").Replace

		if planted := s.partsOf(ann); planted != withoutResult(c.has) || db.Engine.Dialect != inbox.SQLite {
			require.Equal(t, "Ann's data before "+way, planted, c.has)
		}

		bobs := s.partsOf(bob)

		require.Equal(t, way+" has succeeded", erase(s), true)
		require.Equal(t, "Ann's rows after "+way, strings.Join(s.rowsWith(ann), "\n"), "")
		require.Equal(t, "Bob's data after "+way, s.partsOf(bob), bobs)

		s.calls = 0
		s.handle(ann)
		require.Equal(t, "a redelivery is handled after "+way, s.calls > 0, c.staysFree)
	}

	for way, erase := range ways {
		for i := 0; i == 0 || i < len(names); i++ {
			check(fmt.Sprint(way, " of name ", i), func(s *service) bool { return erase(s, names[i]) })
		}
	}

	check("a repeated Erase", func(s *service) bool {
		ways["Erase"](s, names[0])

		return ways["Erase"](s, names[0])
	})

	check("inbox erase ID", func(s *service) bool {
		if s.partsOf(bob) != "" { // the id names Bob's data too
			return s.runErase(names[0].String())
		}

		return s.runErase(id) || s.runErase(names[0].String()) // the command refuses an id that is ambiguous, or that it cannot find
	})
}

// Each request to the database fails in turn. The erasure then either succeeds anyway, or says so and can be repeated.
func TestAnErasureThatFailsCanBeRepeated(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	for _, name := range []string{
		"refused", "refused and discarded", "refused and then handled", "refused after Bob's refusal", "handled with a letter",
		"failed under a former identity",
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.Default()}, name, func(t *testing.T, db *testdb.DB) {
			pool, connector := faultdriver.Open(t, db)
			operator := pool.New(t, inbox.WithLogger(fixture.NewLog()))

			for request, hasFired := 1, true; hasFired; request++ {
				s := newEmptyService(t, db, states[name].options...)
				names := states[name].arrange(s)
				key := names[len(names)-1]

				connector.Arm(faultdriver.Fault{At: request, Kind: faultdriver.ErrorBefore})
				_, err := operator.Erase(t.Context(), key)
				hasFired = len(connector.Fired()) > 0
				connector.Arm()

				if err != nil && hasFired {
					_, err = operator.Erase(t.Context(), key)
				}

				require.OK(t, err)
				require.Equal(t, fmt.Sprint("Ann's rows after a failure of request ", request), strings.Join(s.rowsWith(ann), "\n"), "")
			}
		})
	}
}

func TestErasingARefusedEvent(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "counts only what was on record, and records the erasure", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.leaveRefused(ann)

		n, err := s.Inbox.Erase(t.Context(), s.key(), s.letterOf(ann))
		require.OK(t, err)
		require.Equal(t, "erased", n, 1)

		records := testdb.Entries(t, s.Inbox, inbox.Filter{Keys: keys(s.key())})
		require.Equal(t, "records of the event", len(records), 1)
		require.Equal(t, "the resolution", records[0].Resolution.Kind, inbox.ResolutionErased)
	})

	testdb.ForEachDialect(t, "reaches the event with the last of its letters", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.leaveRefused(ann)
		s.leaveRefused(bob)

		for _, person := range []string{ann, bob} {
			ways["Erase"](s, s.letterOf(person))
		}

		require.Equal(t, "the data", s.partsOf(ann)+s.partsOf(bob), "")
	})

	testdb.ForEach(t, testdb.Servers, "waits for a running attempt, and erases the others", func(t *testing.T, db *testdb.DB) {
		db.SetDuration(t, "Erase", time.Millisecond)

		s := newService(t, db)
		s.leaveRefused(ann)
		require.OK(t, s.Handle("e2", func(context.Context) error { return nil }))

		letter, other := s.letterOf(ann), inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: "e2"})
		begun, release := make(chan struct{}), make(chan struct{})
		attempt := running.Go(func() error {
			return s.deliver(messageOf(ann), func(*message.Message) error {
				close(begun)
				<-release

				return nil
			})
		})
		require.Await(t, "the attempt", begun)

		n, err := s.Inbox.Erase(t.Context(), letter, other)
		close(release)
		require.ErrorIs(t, err, inbox.ErrInFlight)
		require.Equal(t, "erased", n, 1)
		require.OK(t, require.Await(t, "the commit", attempt))
		require.Equal(t, "Ann's data", s.partsOf(ann), refusedData+" output")

		ways["Erase"](s, letter)
		require.Equal(t, "Ann's data after a second try", s.partsOf(ann), "")
	})

	testdb.ForEachDialect(t, "keeps its error out of later heartbeats", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.leaveRefused(ann)
		require.ErrorIs(t, s.Handle("e2", func(context.Context) error { return context.DeadlineExceeded }), context.DeadlineExceeded)
		ways["Erase"](s, s.letterOf(ann))

		fixture.StartUpkeep(t, s.Inbox)
		s.awaitRow("inbox_upkeep", context.DeadlineExceeded.Error())
		require.Equal(t, "Ann's data", s.partsOf(ann), "")
	})
}

func TestForgettingAnErasedEvent(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "also deletes its placeholder", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db, fromRenamed)
		s.handle(ann)
		ways["Erase"](s, s.key())
		require.Equal(t, "records with the placeholder", db.Count(t, "inbox"), 2)

		s.forget()
		require.Equal(t, "records", db.Count(t, "inbox"), 0)
	})
}

func TestTheLinkToALetterGoesWithTheLetter(t *testing.T) {
	t.Parallel()

	testdb.ForEachDialect(t, "in a purge", func(t *testing.T, db *testdb.DB) {
		s := newService(t, db)
		s.handleQuietly(ann)
		s.collide(ann)
		s.purge(1)
		require.Equal(t, "steps beside the letter", db.Count(t, "inbox_steps"), 1)

		s.discard(s.letterOf(ann))
		s.purge(1)
		require.Equal(t, "steps", db.Count(t, "inbox_steps"), 0)
	})
}

func TestAnErasureScansNoStoredMessages(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "also for a refused event's letter", func(t *testing.T, db *testdb.DB) {
		read := func() int {
			return db.Int(t, `SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE schemaname = $1)
				+ (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = $1)`, db.Schema)
		}

		pool := testdb.Reopen(t, db.Engine, db.DSN, db.Schema)
		pool.SetMaxOpenConns(2)

		s := newService(t, pool)
		s.leaveRefused(ann)
		letter := s.letterOf(ann)

		addBacklog(t, pool, 5000)
		ways["Erase"](s, letter)
		require.OK(t, pool.Close()) // PostgreSQL publishes what a connection has read when it ends

		require.Eventually(t, "the erasure's counts", func() bool {
			return db.Int(t, "SELECT n_tup_del FROM pg_stat_user_tables WHERE schemaname = $1 AND relname = 'inbox_payloads'", db.Schema) == 1
		})
		require.Equal(t, fmt.Sprint(read(), " rows and index entries are fewer than 500"), read() < 500, true)
	})
}
