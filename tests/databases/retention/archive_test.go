package retention_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestArchive(t *testing.T) {
	t.Parallel()

	// Reported in NServiceBus.NHibernate 143
	testdb.ForEachDialect(t, "every row is archived before it is deleted, in batches that are small enough for a short transaction", withSmallPool(func(t *testing.T, db *testdb.DB) {
		var (
			mu   sync.Mutex
			seen = make(map[string]int)
			s    *service
		)

		s = newService(t, db, inbox.WithArchive(func(ctx context.Context, entries []inbox.Entry) error {
			mu.Lock()
			defer mu.Unlock()

			if len(entries) > 2000 {
				t.Errorf("%d rows leave at once", len(entries))
			}

			if _, bounded := ctx.Deadline(); !bounded {
				t.Error("a bucket that hangs would hang the upkeep")
			}

			for _, e := range entries {
				seen[e.Event.ID]++

				if e.State != inbox.StateProcessed || e.ProcessedAt.IsZero() || e.ReceivedAt.IsZero() {
					t.Errorf("entry %+v is not that of a processed event", e)
				}
			}

			return nil
		}))
		fill(t, s, 2500)

		s.requirePurged(t, 2500)
		require.Equal(t, "archived", len(seen), 2500)
		s.requireRows(t, "inbox", 0)
	}))

	testdb.ForEachDialect(t, "rows that cannot be archived stay", withSmallPool(func(t *testing.T, db *testdb.DB) {
		refused := errors.New("the bucket is full")

		for _, archive := range []func(context.Context, []inbox.Entry) error{
			func(context.Context, []inbox.Entry) error { return refused },
			func(context.Context, []inbox.Entry) error { panic(refused) },
		} {
			s := newService(t, db, inbox.WithArchive(archive))
			s.process(t, "e1")
			s.makeOld(t, 2*time.Hour)

			rows, err := s.Inbox.Purge(t.Context(), time.Hour)
			require.ErrorNames(t, err, "WithArchive", "the bucket is full")
			require.Equal(t, "purged", rows, 0)
			s.requireRows(t, "inbox", 1)
			s.requireRows(t, "inbox_outputs", 1)
		}
	}))

	testdb.ForEachDialect(t, "an event that is forgotten and handled again during archiving stays", withSmallPool(func(t *testing.T, db *testdb.DB) {
		var s *service

		s = newService(t, db, inbox.WithArchive(func(ctx context.Context, _ []inbox.Entry) error {
			_, err := s.Inbox.Forget(ctx, inbox.Event{Consumer: billing, ID: "e1"})
			if err == nil {
				_, err = s.deliver("e1")
			}

			return err
		}))
		s.process(t, "e1", "e2")
		s.makeOld(t, 2*time.Hour)

		s.requirePurged(t, 1)
		s.requireRows(t, "inbox", 1)
		s.requireRows(t, "inbox_outputs", 1)
		require.Equal(t, "effects", s.Effects(t)["e1"], 2)
	}))

	// Reported in Wolverine 3116
	testdb.ForEachDialect(t, "consumers do not wait for the archive, neither with duplicates nor with new events", withSmallPool(func(t *testing.T, db *testdb.DB) {
		entered, finish := make(chan struct{}, 1), make(chan struct{})
		s := newService(t, db, inbox.WithArchive(func(context.Context, []inbox.Entry) error {
			entered <- struct{}{}
			<-finish

			return nil
		}))
		s.process(t, "e1")
		s.makeOld(t, 2*time.Hour)

		purged := running.Go(func() error {
			_, err := s.Inbox.Purge(context.Background(), time.Hour)

			return err
		})

		require.Await(t, "the archive to be called", entered)

		outputs, err := s.deliver("e1")
		require.OK(t, err)
		require.Equal(t, "outputs of the duplicate", len(outputs), 1)
		s.process(t, "e2")
		s.RequireOnce(t, "e1", "e2")

		close(finish)
		require.OK(t, require.Await(t, "the purge", purged))
		s.requireRows(t, "inbox", 1)
	}))
}
