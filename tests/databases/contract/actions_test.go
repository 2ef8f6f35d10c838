package contract_test

import (
	"cmp"
	"context"
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// A world is one run of a contract.
type world struct {
	*database

	t      *testing.T
	ctx    context.Context
	now    time.Time
	events []event
}

type event struct {
	state

	key identity.Key
}

// An action is what a contract does to its rows. A call is an action within one transaction.
type (
	action func(w *world) (store.Keys, error)
	call   func(w *world, tx *store.Tx) (store.Keys, error)
)

func once(fn call) action {
	return func(w *world) (keys store.Keys, err error) {
		err = w.store.Write(w.ctx, func(tx *store.Tx) (err error) {
			keys, err = fn(w, tx)

			return err
		})

		return keys, err
	}
}

// each calls a method that takes a single event for every listed event.
func each(fn func(w *world, tx *store.Tx, e event) (bool, error)) call {
	return func(w *world, tx *store.Tx) (store.Keys, error) {
		keys := store.Keys{}

		for _, e := range w.listed() {
			ok, err := fn(w, tx, e)
			if err != nil {
				return nil, err
			}

			keys[e.key] = ok
		}

		return keys, nil
	}
}

func (w *world) listed() []event {
	return slices.DeleteFunc(slices.Clone(w.events), func(e event) bool { return e.has("unlisted") })
}

// list returns an argument for each listed event.
func list[T any](w *world, argument func(event) T) (all []T) {
	for _, e := range w.listed() {
		all = append(all, argument(e))
	}

	return all
}

func (w *world) keys() []identity.Key { return list(w, func(e event) identity.Key { return e.key }) }

func (w *world) event(key identity.Key) event {
	return w.events[slices.IndexFunc(w.events, func(e event) bool { return e.key == key })]
}

func (w *world) micros(word string) store.Time { return store.Time(w.time(word).UnixMilli() * 1000) }

// cutoff is between past and now.
func (w *world) cutoff() store.Time { return store.Time(w.now.Add(-time.Hour / 2).UnixMicro()) }

func (e event) order() store.OrderingKey { return store.OrderingKey(e.number("order")) }

func (e event) arrival() store.Event { return store.Event{Key: e.key, UnlessOccupied: e.order()} }

func (e event) token() store.Token {
	return store.Token{Key: e.key, Owner: mine, Number: cmp.Or(e.number("token"), 1)}
}

func (e event) outputsID() store.OutputsID {
	return store.OutputsID{Key: e.key, Stamp: e.token().Number}
}

func matches(found store.Sightings, err error) (store.Keys, error) {
	keys := store.Keys{}
	for key, sighting := range found {
		keys[key] = sighting.Matches
	}

	return keys, err
}

// fenced adds the messages that a method with fencing tokens must leave alone.
func fenced(rows ...row) []row {
	return append(rows,
		row{"leased to another worker", leased + outputs + "owner=other", unchanged},
		row{"leased again", leased + outputs + "lease=3", unchanged},
		row{"under the lease of another token", leased + outputs + "token=2", unchanged},
		row{"released", due + outputs + "lease=1", unchanged},
		row{"without a message", unprocessed + outputs, unchanged},
		row{"another message of the lease", leased + outputs + unlisted, unchanged},
	)
}
