package contract_test

import (
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

var upkeep = []contract{
	{sentence: "lets one process lead until its lease ends", when: once(competeForLease)},
	{sentence: "replaces and deletes notes by name", when: once(changeNotes)},
	{sentence: "pauses each consumer separately", when: once(pauseConsumers)},
}

func competeForLease(w *world, tx *store.Tx) (store.Keys, error) {
	for _, try := range []struct {
		what, lease, owner string
		duration           time.Duration
		leads              bool
	}{
		{"takes a new lease", "a", "mine", time.Hour, true},
		{"takes another lease", "b", "other", time.Hour, true},
		{"takes a running lease", "a", "other", -time.Hour, false},
		{"has shortened the lease by trying", "a", "other", time.Hour, false},
		{"changes its own lease", "a", "mine", -time.Hour, true},
		{"takes an expired lease", "a", "other", time.Hour, true},
		{"takes the lease back", "a", "mine", time.Hour, false},
	} {
		leads, err := w.Lead(w.ctx, tx, try.lease, names[try.owner], try.duration)
		require.OK(w.t, err)
		require.Equal(w.t, try.what, leads, try.leads)
	}

	return nil, nil
}

func changeNotes(w *world, tx *store.Tx) (store.Keys, error) {
	kept := []store.Note{{Name: "a kept", Text: "new"}}

	require.OK(w.t, w.WriteNotes(w.ctx, tx, []store.Note{{Name: "a kept", Text: "old"}, {Name: "a deleted"}, {Name: "b"}}))
	require.OK(w.t, w.WriteNotes(w.ctx, tx, kept))
	require.OK(w.t, w.LockNote(w.ctx, tx, "a kept"))
	require.OK(w.t, w.DeleteNotes(w.ctx, tx, []string{"a deleted"}))

	notes, err := w.Notes(w.ctx, tx, "a ")
	require.Equal(w.t, "notes", notes, kept)

	return nil, err
}

func pauseConsumers(w *world, tx *store.Tx) (store.Keys, error) {
	require.OK(w.t, w.WriteNotes(w.ctx, tx, []store.Note{{Name: "heartbeat"}}))

	for _, consumer := range []string{"billing", "shipping", "billing"} {
		require.OK(w.t, w.Pause(w.ctx, tx, consumer, "{}"))
	}

	paused, err := w.Paused(w.ctx, tx)
	require.Equal(w.t, "paused", paused, []string{"billing", "shipping"})

	return nil, err
}
