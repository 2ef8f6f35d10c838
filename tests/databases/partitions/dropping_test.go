package partitions_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const retention = 7 * day

// longAgo is the start of a period that ended longer ago than the retention.
func longAgo() time.Time { return today().Add(-9 * day) }

// withOld creates an old partition with processed events. It returns the end of the partition's name, and the events.
func withOld(t *testing.T, db *testdb.DB) (end string, events []string) {
	t.Helper()

	ib := db.New(t, partitioned, consumer)
	makePartition(t, db, longAgo())

	events = []string{eventAt(longAgo()), eventAt(longAgo().Add(day - 1))}
	deliverAll(t, ib, db, events...)

	end = hour(longAgo())
	require.Equal(t, "events of the old partition", in(t, db, end), 2)

	return end, events
}

func TestDrop(t *testing.T) {
	t.Parallel()

	drop := func(t *testing.T, db *testdb.DB, end string) (dropped bool) {
		t.Helper()
		require.OK(t, duty(t, db.DB, db, retention).KeepPartitions(context.Background()))

		return !slices.Contains(names(t, db.New(t)), "inbox_p_"+end)
	}

	forOneDriver(t, "waits until the retention of the last processed event is over", func(t *testing.T, db *testdb.DB) {
		end, events := withOld(t, db)
		require.Equal(t, "dropped at once", drop(t, db, end), false)
		age(t, db, end, retention-time.Minute)
		require.Equal(t, "dropped before its time", drop(t, db, end), false)
		deliverAll(t, db.New(t, consumer), db, events...)
		db.RequireOnce(t, events...)
		age(t, db, end, retention+time.Minute)
		require.Equal(t, "dropped", drop(t, db, end), true)
	})
	forOneDriver(t, "waits for unprocessed events and stored messages", func(t *testing.T, db *testdb.DB) {
		end, events := withOld(t, db)
		age(t, db, end, 30*day)
		db.Exec(t, "UPDATE "+db.Table("inbox")+" SET processed_at = NULL WHERE event_id = '"+events[0]+"'")
		require.Equal(t, "dropped", drop(t, db, end), false)
		db.Exec(t, "UPDATE "+db.Table("inbox")+" SET processed_at = received_at")
		age(t, db, end, 30*day)
		db.Exec(t, "INSERT INTO "+db.Table("inbox_payloads")+" (key, queue, attempts, message) SELECT key, key, 1, '' FROM "+
			db.Table("inbox")+" WHERE event_id = '"+events[1]+"'")
		require.Equal(t, "dropped", drop(t, db, end), false)
		db.Exec(t, "DELETE FROM "+db.Table("inbox_payloads"))
		require.Equal(t, "dropped", drop(t, db, end), true)
	})
	forOneDriver(t, "waits for the unpublished outputs of the partition's events, and for no others", func(t *testing.T, db *testdb.DB) {
		end, _ := withOld(t, db)
		invoicing, unsent := fixture.NewInvoicing(t, db.New(t, consumer)), eventAt(longAgo())
		invoicing.LeaveUnsent(t, unsent, eventAt(time.Now()), "untimed")
		age(t, db, end, 30*day)
		require.Equal(t, "dropped", drop(t, db, end), false)
		require.Equal(t, "waiting outputs", len(db.WaitingOutputs(t)), 3)

		invoicing.Send(t, unsent)
		require.Equal(t, "invoices", invoicing.Sent(), []string{"invoice of " + unsent})
		require.Eventually(t, "the invoice is deleted", func() bool { return db.Count(t, "inbox_outputs") == 2 })
		require.Equal(t, "dropped", drop(t, db, end), true)
	})
	// Reported in logos-delivery 4106
	forOneDriver(t, "removes the outputs of the partition's events, and no others", func(t *testing.T, db *testdb.DB) {
		end, _ := withOld(t, db)
		event := eventAt(time.Now())
		deliverAll(t, db.New(t, consumer), db, event, "untimed")
		db.Exec(t, "INSERT INTO "+db.Table("inbox_outputs")+" (key, messages) SELECT key, '' FROM "+db.Table("inbox"))
		age(t, db, end, 30*day)
		require.Equal(t, "dropped", drop(t, db, end), true)
		require.Equal(t, "outputs left", db.Count(t, "inbox_outputs"), 2)
	})
	forOneDriver(t, "continues after a process was killed that had emptied the partition", func(t *testing.T, db *testdb.DB) {
		end, _ := withOld(t, db)
		db.Exec(t, "INSERT INTO "+db.Table("inbox_outputs")+" (key, messages) SELECT key, '' FROM "+db.Table("inbox"))
		db.Exec(t, "TRUNCATE ONLY "+db.Table("inbox_p_"+end))
		require.Equal(t, "dropped", drop(t, db, end), true)
		require.Equal(t, "outputs", db.Count(t, "inbox_outputs"), 0)
	})
	forOneDriver(t, "keeps an event, and its outputs, that is delivered again after the partition was emptied", func(t *testing.T, db *testdb.DB) {
		end, events := withOld(t, db)
		outputs := "INSERT INTO " + db.Table("inbox_outputs") + " (key, messages) SELECT key, '' FROM " + db.Table("inbox")
		db.Exec(t, outputs)
		age(t, db, end, 30*day)

		emptied := betweenTransactions(t, db, end, 2, func() {
			deliverAll(t, db.New(t, consumer), db, events[0])
			db.Exec(t, outputs+" ON CONFLICT DO NOTHING")
		})
		require.Equal(t, "emptied", emptied, true)
		require.Equal(t, "dropped", drop(t, db, end), false)
		require.Equal(t, "events", in(t, db, end), 1)
		require.Equal(t, "outputs", db.Count(t, "inbox_outputs"), 1)
	})
	forOneDriver(t, "notices an event that is processed between the check and the lock", func(t *testing.T, db *testdb.DB) {
		end, events := withOld(t, db)
		age(t, db, end, 30*day)

		late := eventAt(longAgo().Add(time.Hour))
		emptied := betweenTransactions(t, db, end, 1, func() { deliverAll(t, db.New(t, consumer), db, late) })
		require.Equal(t, "emptied", emptied, false)
		deliverAll(t, db.New(t, consumer), db, append(events, late)...)
		db.RequireOnce(t, append(events, late)...)
	})
	forOneDriver(t, "leaves rows to purging if there is an archive", func(t *testing.T, db *testdb.DB) {
		end, _ := withOld(t, db)
		age(t, db, end, 30*day)

		refused, archived := errors.New("refused"), 0
		d := duty(t, db.DB, db, retention)
		d.Purging = func(int64, float64) {}
		d.Archive = func(context.Context, []operator.Entry) error { return refused }
		require.OK(t, d.KeepPartitions(t.Context()))

		_, err := d.Purge(t.Context(), retention)
		require.ErrorIs(t, err, refused)
		require.Equal(t, "events", in(t, db, end), 2)

		d.Archive = func(_ context.Context, entries []operator.Entry) error {
			archived += len(entries)

			return nil
		}
		_, err = d.Purge(t.Context(), retention)
		require.OK(t, err)
		require.Equal(t, "archived", archived, 2)
		require.OK(t, d.KeepPartitions(t.Context()))
		require.Equal(t, "is there", slices.Contains(names(t, db.New(t)), "inbox_p_"+end), false)
	})
	// Only VACUUM adds new pages to such an index, and the look under the lock may not read all of them.
	forOneDriver(t, "has an index that knows the newest rows before it locks", func(t *testing.T, db *testdb.DB) {
		end, _ := withOld(t, db)
		db.Exec(t, "INSERT INTO "+db.Table("inbox_p_"+end)+` (key, processed_at, consumer, source, event_id, event_type)
			SELECT (left(max(key::text), 18) || lpad(to_hex(n), 18, '-0000-000000000000'))::uuid, now(), '', '', '', ''
			FROM `+db.Table("inbox_p_"+end)+` AS old, generate_series(1, 10000) AS n GROUP BY n`)

		index := db.Table("inbox_b_" + end)
		summarized := "SELECT count(*) FROM pg_class WHERE oid = '" + index + "'::regclass AND brin_summarize_new_values(oid) = 0"
		require.OK(t, duty(t, db.DB, db, retention).KeepPartitions(t.Context()))
		require.Equal(t, "nothing was left to summarize", db.Int(t, summarized), 1)
	})
}

// betweenTransactions empties a partition, and calls fn after a number of transactions.
func betweenTransactions(t *testing.T, db *testdb.DB, end string, after int, fn func()) (emptied bool) {
	t.Helper()

	var (
		s    = storeOf(t, db.DB, db)
		p    store.Partition
		done = 0
	)

	require.OK(t, s.Read(t.Context(), func(tx *store.Tx) error {
		partitions, err := postgres.Engine{}.Partitions(t.Context(), tx)
		p = partitions[slices.IndexFunc(partitions, func(p store.Partition) bool { return p.Name == "inbox_p_"+end })]

		return err
	}))

	emptied, err := postgres.Engine{}.EmptyPartition(t.Context(), func(ctx context.Context, _ store.Limits, work func(tx *store.Tx) error) error {
		err := s.Write(ctx, work)
		if done++; done == after {
			fn()
		}

		return err
	}, p, store.Time(time.Now().Add(-retention).UnixMicro()))
	require.OK(t, err)

	return emptied
}

func TestPartitionsList(t *testing.T) {
	t.Parallel()
	forOneDriver(t, "works while some are dropped", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, partitioned)
		for n := range 8 {
			withExpired(t, db, n)
		}

		dropped := running.Go(func() error {
			err := errors.New("not tried yet")
			for range 10 { // as the upkeep does, since the list may keep it from its locks
				if err != nil {
					err = duty(t, db.DB, db, 30*day).KeepPartitions(context.Background())
				}
			}

			return err
		})

		for ended := false; !ended; {
			names(t, ib) // fails the test with an error

			select {
			case err := <-dropped:
				require.OK(t, err)

				ended = true
			default:
			}
		}

		require.OK(t, duty(t, db.DB, db, 30*day).KeepPartitions(t.Context())) // which drops those whose locks the list has kept
		require.Equal(t, "partitions left", len(names(t, ib)), 6)
	})
	forOneDriver(t, "says what keeps a partition from being dropped", func(t *testing.T, db *testdb.DB) {
		ib := db.New(t, partitioned, consumer)
		deliverAll(t, ib, db, eventAt(time.Now()), "untimed")
		db.Exec(t, "UPDATE "+db.Table("inbox_p_default")+" SET processed_at = NULL")
		db.Exec(t, "ANALYZE "+db.Table("inbox"))

		partitions, err := ib.Partitions(context.Background())
		require.OK(t, err)

		for _, p := range partitions {
			now := p.Name == "inbox_p_"+hour(today())
			untimed := p.Name == "inbox_p_default"

			require.Equal(t, p.Name+" has rows", p.Rows == 1, now || untimed)
			require.Equal(t, p.Name+" has something unprocessed", p.Unprocessed, untimed)
			require.Equal(t, p.Name+" has something processed", !p.NewestProcessed.IsZero(), now)
			require.Equal(t, p.Name+" has bytes", p.Bytes > 0, true)
			require.Equal(t, p.Name+" is of a time", !p.From.IsZero() && p.To.Sub(p.From) == day, !untimed)

			if now {
				require.Equal(t, "processed just now", time.Since(p.NewestProcessed) < time.Hour, true)
				require.Equal(t, "start of the present period", p.From, today())
			}
		}
	})
}
