package worker

import (
	"database/sql"
	"errors"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Only its context connects a stored message to its attempt. If a decorator or a middleware replaces that context, the
// inbox's middleware takes the message for a duplicate from the broker, and acks it because the event is in the queue.
// That ack must not complete the event.
//
// The middleware cannot tell such a stray message from a real duplicate, so it reports both to NoteSkipped. If the
// stored message is then acked although nothing has completed its event, refuseStrayAck fails the attempt.
//
// A real duplicate can cause a false alarm only for a handler that uses no transaction, because a transaction would
// have completed the event. Such a handler then runs again.

var errStray = errors.New("inbox: the handler was not called, because a subscriber decorator or a middleware has " +
	"replaced the message's context; derive the new context from msg.Context()")

// unanswered holds the *delivery of each stored message that awaits an ack or a nack, under two keys: its
// *message.Message and its eventInTables. The map is global, because the middleware may belong to another inbox on the
// same tables.
var unanswered sync.Map

// eventInTables finds the delivery if a decorator has replaced the whole message.
type eventInTables struct {
	pool   *sql.DB
	tables store.Tables
	key    identity.Key
}

func eventIn(db *store.DB, key identity.Key) eventInTables {
	return eventInTables{pool: db.Pool.DB, tables: db.Tables, key: key}
}

// NoteSkipped is called when the middleware acks msg without calling the handler, because the attempt's event is in the
// queue.
func NoteSkipped(a *attempt.Attempt, msg *message.Message) {
	if a.IsDispatched() { // the message still has its context, so it is not stray
		return
	}

	for _, key := range [...]any{msg, eventIn(a.DB, a.Event.Key)} {
		if d, ok := unanswered.Load(key); ok {
			d.(*delivery).skipped.Store(true)
		}
	}
}

// watchForStray lets NoteSkipped find the delivery. Call it before offering the message to the reader, and call
// stopWatchingForStray afterwards.
func (d *delivery) watchForStray() {
	if d.claim().IsLeased() {
		unanswered.Store(d.Message, d)
		unanswered.Store(eventIn(d.DB, d.Event.Key), d)
	}
}

func (d *delivery) stopWatchingForStray() {
	if d.claim().IsLeased() {
		unanswered.Delete(d.Message)
		unanswered.CompareAndDelete(eventIn(d.DB, d.Event.Key), d)
	}
}

// refuseStrayAck is called after an ack. If the middleware has skipped the event, and the attempt has neither finished
// nor failed by itself, refuseStrayAck fails the attempt and returns true.
func (d *delivery) refuseStrayAck() bool {
	if !d.skipped.Load() {
		return false
	}

	state := d.State()
	hasOwnResult := state.Stage != attempt.Handling || state.Call.Failed
	if hasOwnResult {
		return false
	}

	d.NoteFailedCall(errStray)
	d.warn(advice.ReplacedContext, nil)

	return true
}
