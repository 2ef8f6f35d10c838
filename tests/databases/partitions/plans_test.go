package partitions_test

import (
	"context"
	"database/sql"
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/queue"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// A statement that is planned for all partitions locks them all, and then waits for one that is being dropped. At the sixth
// time, PostgreSQL makes such a plan of a prepared statement to see whether it would be cheaper, and keeps it in that case.
func TestStatementsAboutAnEvent(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, testdb.Postgres, "only use its partition", withSmallPool(func(t *testing.T, db *testdb.DB) {
		db.New(t, partitioned)

		var (
			s         = storeOf(t, db.DB, db)
			key       = identity.FirstKeyAt(today().Add(time.Hour))
			keys      = []identity.Key{key}
			events    = []store.Event{{Key: key}}
			tokens    = []store.Token{{Key: key}}
			batch     []identity.Key
			leased    []store.Token
			queueName = identity.FirstKeyAt(today().Add(2 * time.Hour)) // also the key of its only message
		)

		for i := range 1000 { // as in a large batch
			batch = append(batch, identity.FirstKeyAt(today().Add(time.Duration(i)*time.Second)))
			leased = append(leased, store.Token{Key: batch[i]})
		}

		db.Exec(t, "INSERT INTO "+db.Table("inbox_payloads")+" (key, queue, due_at, attempts, message) VALUES ($1, $2, now(), 0, '')", queueName.String(), queueName.String())

		id := eventAt(today().Add(3 * time.Hour))
		unsent := identity.Key(inbox.KeyOf(inbox.Event{Consumer: "billing", ID: id}))
		fixture.NewInvoicing(t, db.New(t, consumer)).LeaveUnsent(t, id)

		e := postgres.Engine{}
		own := func(ctx context.Context, fn func(tx *store.Tx) error) error { return s.Write(ctx, fn) }
		handlers := func(ctx context.Context, fn func(tx *store.Tx) error) error {
			tx, err := s.Begin(ctx, nil)
			require.OK(t, err)

			defer tx.End(nil)

			return fn(tx)
		}

		for name, operate := range map[string]func(ctx context.Context, tx *store.Tx) error{
			"claim":        func(ctx context.Context, tx *store.Tx) error { _, err := e.Claim(ctx, tx, events[0]); return err },
			"claim leased": func(ctx context.Context, tx *store.Tx) error { _, err := e.ClaimLeased(ctx, tx, tokens); return err },
			"claim leased together": func(ctx context.Context, tx *store.Tx) error {
				tx.Batch = true
				_, err := e.ClaimLeased(ctx, tx, leased)

				return err
			},
			"processed": func(ctx context.Context, tx *store.Tx) error { _, err := e.Processed(ctx, tx, batch); return err },
			"known":     func(ctx context.Context, tx *store.Tx) error { _, err := e.Record(ctx, tx, key, false); return err },
			"record":    func(ctx context.Context, tx *store.Tx) error { _, err := e.Record(ctx, tx, key, true); return err },
			"store outputs": func(ctx context.Context, tx *store.Tx) error {
				_, err := e.StoreOutputs(ctx, tx, key, store.Outputs{Encoded: []byte{}})
				return err
			},
			"waiting outputs": func(ctx context.Context, tx *store.Tx) error {
				waiting, err := e.WaitingOutputs(ctx, tx, store.Position{}, 10)
				require.Equal(t, "waiting", len(waiting), 1)

				return err
			},
			"find waiting outputs": func(ctx context.Context, tx *store.Tx) error {
				waiting, err := e.FindWaitingOutputs(ctx, tx, []identity.Key{unsent})
				require.Equal(t, "waiting", len(waiting), 1)

				return err
			},
			"store events": func(ctx context.Context, tx *store.Tx) error { _, err := e.StoreEvents(ctx, tx, events); return err },
			"fetch": func(ctx context.Context, tx *store.Tx) error {
				fetched, err := e.Fetch(ctx, tx, queueName, queue.Lease{}, queue.Cursor{}, 1)
				require.Equal(t, "fetched", len(fetched.Messages), 1)

				return err
			},
			"release": func(ctx context.Context, tx *store.Tx) error {
				_, err := e.Release(ctx, tx, []queue.Completion{{Token: tokens[0], Outcome: queue.Returned}})

				return err
			},
			"stats":  func(ctx context.Context, tx *store.Tx) error { _, err := e.Stats(ctx, tx, 10, 10); return err },
			"probe":  schema.For(s).Probe,
			"finish": func(ctx context.Context, tx *store.Tx) error { _, err := e.Finish(ctx, tx, tokens, nil); return err },
			"discard": func(ctx context.Context, tx *store.Tx) error {
				_, err := e.Discard(ctx, tx, keys, store.Never)
				return err
			},
			"purge": func(ctx context.Context, tx *store.Tx) error {
				_, err := e.Purge(ctx, tx, keys, 1, store.WithSteps)
				return err
			},
			"describe": func(ctx context.Context, tx *store.Tx) error {
				p := store.Partition{Range: s.Tables.RangeOf(today(), today().Add(day)), Bounded: true}
				_, _, err := postgres.Engine{}.Describe(ctx, tx, p, nil)

				return err
			},
			"forget": func(ctx context.Context, tx *store.Tx) error { _, err := e.Forget(ctx, tx, key, true); return err },
		} {
			ctx, run := context.Background(), handlers
			if slices.Contains([]string{
				"store events", "fetch", "release", "stats", "probe", "finish", "discard", "purge", "describe", "forget",
				"waiting outputs", "find waiting outputs",
			}, name) {
				run = own
			}

			var used []string

			for range 8 {
				err := run(ctx, func(tx *store.Tx) error {
					used = nil

					if err := operate(ctx, tx); err != nil {
						return err
					}

					return tx.Each(ctx, func(rows *sql.Rows) error {
						var partition string

						err := rows.Scan(&partition)
						used = append(used, partition)

						return err
					}, `SELECT DISTINCT c.relname FROM pg_locks AS l JOIN pg_class AS c ON c.oid = l.relation
						WHERE l.pid = pg_backend_pid() AND c.relispartition AND c.relkind = 'r'`)
				})
				require.OK(t, err)
			}

			if slices.ContainsFunc(used, func(partition string) bool { return partition != "inbox_p_"+hour(today()) }) {
				t.Errorf("%s uses %v", name, used)
			}
		}
	}))
}
