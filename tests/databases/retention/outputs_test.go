package retention_test

import (
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestEventsWhoseOutputsWait(t *testing.T) {
	t.Parallel()

	purgers := map[string]func(t *testing.T, s *service, left int){
		"Purge": func(t *testing.T, s *service, _ int) {
			t.Helper()

			_, err := s.Inbox.Purge(t.Context(), time.Hour)
			require.OK(t, err)
		},
		"Run": func(t *testing.T, s *service, left int) {
			t.Helper()

			// This inbox has no publisher, so it sends nothing. Its hook follows a whole pass.
			other := newService(t, s.DB, inbox.WithRetention(time.Hour))
			defer fixture.StartUpkeep(t, other.Inbox)()

			require.Eventually(t, "a pass", func() bool { return len(other.purged.All()) > 0 && s.Count(t, "inbox") <= left })
		},
	}

	for name, purge := range purgers {
		testdb.ForEach(t, testdb.All, "outlast "+name+" until the outputs are published", func(t *testing.T, db *testdb.DB) {
			db.SetTiming(t, func(d *timing.Durations) { d.Resign = require.Patience })

			s, unsent := newService(t, db), everyKind(1)
			invoicing := fixture.NewInvoicing(t, s.Inbox)
			invoicing.LeaveUnsent(t, unsent...)
			s.process(t, "returned")
			s.makeOld(t, 2*time.Hour)

			purge(t, s, len(unsent))
			s.requireRows(t, "inbox", len(unsent))
			s.requireRows(t, "inbox_outputs", len(unsent))

			invoicing.Send(t, unsent...)
			require.Equal(t, "invoices", len(invoicing.Sent()), len(unsent))
			require.Eventually(t, "the outputs are deleted", func() bool { return s.Count(t, "inbox_outputs") == 0 })

			purge(t, s, 0)
			s.requireRows(t, "inbox", 0)
		})
	}
}

// outputsTable runs an engine's statements on the outputs of the consumer billing.
type outputsTable struct{ *store.DB }

func keyOf(id string) identity.Key {
	return identity.Key(inbox.KeyOf(inbox.Event{Consumer: billing, ID: id}))
}

func (o outputsTable) store(t *testing.T, id string, row store.Outputs) (isStored bool) {
	t.Helper()
	require.OK(t, o.Write(t.Context(), func(tx *store.Tx) (err error) {
		isStored, err = o.Ledger.StoreOutputs(t.Context(), tx, keyOf(id), row)

		return err
	}))

	return isStored
}

func (o outputsTable) replace(t *testing.T, id string, row store.Outputs, lastError string) {
	t.Helper()
	require.OK(t, o.Write(t.Context(), func(tx *store.Tx) error {
		return o.Ledger.ReplaceOutputs(t.Context(), tx, keyOf(id), row, lastError)
	}))
}

func (o outputsTable) read(t *testing.T, id string) (encoded string, waiting []store.Waiting) {
	t.Helper()
	require.OK(t, o.Read(t.Context(), func(tx *store.Tx) error {
		record, err := o.Ledger.Record(t.Context(), tx, keyOf(id), true)
		if encoded = string(record.Outputs); err == nil {
			waiting, err = o.Ledger.FindWaitingOutputs(t.Context(), tx, []identity.Key{keyOf(id)})
		}

		return err
	}))

	return encoded, waiting
}

// openOutputs records events without outputs.
func openOutputs(t *testing.T, db *testdb.DB, ids ...string) outputsTable {
	t.Helper()

	// A background save could deadlock with the statements of the test.
	db.SetTiming(t, func(d *timing.Durations) { d.Forget = time.Hour })

	s := newService(t, db)
	s.process(t, ids...)
	s.Exec(t, "DELETE FROM "+s.Table("inbox_outputs"))

	return outputsTable{db.Store(t)}
}

func TestOutputStatements(t *testing.T) {
	t.Parallel()

	const stamp, otherStamp = math.MaxInt64, math.MaxInt64 - 1 // equal as floating-point numbers

	testdb.ForEach(t, testdb.All, "change a row only with its stamp, and keep its time", func(t *testing.T, db *testdb.DB) {
		o := openOutputs(t, db, "e1")
		require.Equal(t, "stored without a record", o.store(t, "unknown", store.Outputs{Encoded: []byte("a"), Stamp: stamp}), false)
		require.Equal(t, "stored", o.store(t, "e1", store.Outputs{Encoded: []byte("a"), Stamp: stamp}), true)

		for _, wrong := range []int64{0, otherStamp} {
			o.replace(t, "e1", store.Outputs{Encoded: []byte("late"), Stamp: wrong, Waits: true}, "late")
		}

		encoded, waiting := o.read(t, "e1")
		require.Equal(t, "outputs", encoded, "a")
		require.Equal(t, "waiting", len(waiting), 0)

		o.replace(t, "e1", store.Outputs{Encoded: []byte("b"), Stamp: stamp, Waits: true}, "down")
		_, first := o.read(t, "e1")
		require.Equal(t, "waiting", len(first), 1)

		o.replace(t, "e1", store.Outputs{Encoded: []byte("\x00\xff"), Stamp: stamp, Waits: true}, "still down ☃")
		encoded, waiting = o.read(t, "e1")
		require.Equal(t, "outputs", encoded, "\x00\xff")
		require.Equal(t, "waiting", waiting, []store.Waiting{{
			OutputsID: store.OutputsID{Key: keyOf("e1"), Stamp: stamp}, Event: identity.Event{Consumer: billing, ID: "e1"},
			Since: first[0].Since, LastError: "still down ☃",
		}})

		require.OK(t, o.Write(t.Context(), func(tx *store.Tx) error {
			return errors.Join(
				o.Ledger.SetOutputsError(t.Context(), tx, store.OutputsID{Key: keyOf("e1"), Stamp: stamp}, "refused"),
				o.Ledger.SetOutputsError(t.Context(), tx, store.OutputsID{Key: keyOf("e1"), Stamp: otherStamp}, "late"),
				o.Ledger.SetOutputsError(t.Context(), tx, store.OutputsID{Key: keyOf("e2"), Stamp: stamp}, "of another event"))
		}))

		_, waiting = o.read(t, "e1")
		require.Equal(t, "the error alone", waiting[0].LastError, "refused")

		o.store(t, "e1", store.Outputs{Encoded: []byte("c"), Stamp: otherStamp, Waits: true})
		_, waiting = o.read(t, "e1")
		require.Equal(t, "the error after another commit", waiting[0].LastError, "")

		o.replace(t, "e1", store.Outputs{Encoded: []byte("d"), Stamp: otherStamp}, "")
		require.Equal(t, "waiting", len(db.WaitingOutputs(t)), 0)
	})

	testdb.ForEach(t, testdb.All, "delete a row only with its stamp", func(t *testing.T, db *testdb.DB) {
		ids := []string{"same", "other", "none", "no stamp"}
		o := openOutputs(t, db, ids...)
		db.Exec(t, o.Engine.Fill(o.Tables,
			`INSERT INTO {outputs} ("key", messages) SELECT "key", 'a' FROM {ledger} WHERE event_id = 'no stamp'`))

		for _, id := range ids[:3] {
			o.store(t, id, store.Outputs{Encoded: []byte("a"), Stamp: stamp, Waits: true})
		}

		require.OK(t, o.Write(t.Context(), func(tx *store.Tx) error {
			return o.Ledger.DeleteOutputs(t.Context(), tx, []store.OutputsID{
				{Key: keyOf("same"), Stamp: stamp}, {Key: keyOf("other"), Stamp: otherStamp}, {Key: keyOf("none")}, {Key: keyOf("no stamp")},
			})
		}))

		for i, want := range []string{"", "a", "a", ""} {
			encoded, waiting := o.read(t, ids[i])
			require.Equal(t, "outputs of "+ids[i], encoded, want)
			require.Equal(t, "waiting of "+ids[i], len(waiting), len(want))
		}
	})

	testdb.ForEach(t, testdb.All, "list each waiting row with a record once, even if their times are equal", func(t *testing.T, db *testdb.DB) {
		ids := everyKind(2)
		o := openOutputs(t, db, ids...)

		for _, id := range ids {
			o.store(t, id, store.Outputs{Encoded: []byte("a"), Stamp: stamp, Waits: true})
		}

		table := db.Table(map[bool]string{false: "inbox_outputs", true: "inbox_waiting"}[db.Engine == testdb.SQLite])
		db.Exec(t, "UPDATE "+table+" SET waits_since = (SELECT t FROM (SELECT MIN(waits_since) AS t FROM "+table+") AS earliest)")

		all := db.WaitingOutputs(t)
		require.Equal(t, "rows", len(all), len(ids))

		// A row of outputs whose record is gone.
		db.Exec(t, "DELETE FROM "+db.Table("inbox")+" WHERE event_id = $1", all[1].Event.ID)
		all = slices.Delete(all, 1, 2)

		var after store.Position

		for want := range slices.Chunk(all, 3) {
			require.OK(t, o.Read(t.Context(), func(tx *store.Tx) error {
				page, err := o.Ledger.WaitingOutputs(t.Context(), tx, after, 3)
				require.OK(t, err)
				require.Equal(t, "page", page, want)

				return nil
			}))

			after = want[len(want)-1].Position()
		}
	})
}
