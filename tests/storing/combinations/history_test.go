package combinations_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// history applies the same random steps to a service and to its model.
type history struct {
	t       *testing.T
	random  *rand.Rand
	service *service
	model   *model
}

const (
	burst       = 12 // new events that arrive together, enough to share transactions
	perCustomer = 3
)

func (h history) oneIn(n int) bool { return h.random.IntN(n) == 0 }

func (h history) pick(actions ...action) action { return actions[h.random.IntN(len(actions))] }

// run returns false if the machine was too slow for the handlers' timeout, which the model cannot predict.
func (h history) run(steps int) bool {
	for range steps {
		h.step()
		h.model.settle()

		if h.awaitAgreement(); h.service.tooSlow {
			return false
		}

		h.service.releaseHanging()
	}

	h.service.deletePublished(h.t)
	h.restart()
	h.shutDownWhileRunning()
	h.service.checkWarnings(h.t)

	return true
}

func (h history) step() {
	if len(h.model.events) == 0 || h.oneIn(10) {
		h.deliver(h.addEvents()...)

		return
	}

	if h.oneIn(2) && h.requeueBesideSuccessor() {
		return
	}

	e := h.model.events[len(h.model.events)-1-h.random.IntN(burst)]
	if h.oneIn(2) {
		h.rescript(e, h.randomAction())
	}

	switch ib, n := h.service.Inbox, h.random.IntN(28); {
	case n < 6:
		h.deliver(e)
	case n < 9 && h.model.mode == ordinary && h.model.has(publishing):
		h.refuseOutputs()
	case n < 12 && h.model.mode == ordinary: // the broker repeats a failed event, and not an operator
		h.deliver(e)
	case n < 13:
		h.operate("requeue", e, ib.Requeue, h.model.requeue(e))
	case n < 16:
		h.operate("edit", e, h.edit, h.model.edit(e))
	case n < 17:
		h.operate("discard", e, ib.Discard, e.discard())
	case n < 18:
		h.operate("cancel", e, ib.Cancel, e.cancel())
	case n < 21:
		h.operate("erase", e, ib.Erase, e.erase())
		h.service.requireErased(h.t, e.id)
	case n < 23:
		h.t.Logf("forget %s", e.id)
		found, err := ib.Forget(h.t.Context(), eventOf(e.id))
		require.OK(h.t, err)
		require.Equal(h.t, "forgotten", found, e.forget())
	case n < 25:
		h.failPublishing()
	case n < 27:
		h.t.Log("delete the published outputs")
		h.service.deletePublished(h.t)
	default:
		h.restart()
	}
}

// operate calls an operator's action, which must find the event if the model has found it.
func (h history) operate(name string, e *event, act func(context.Context, ...inbox.Key) (int64, error), wantFound bool) {
	h.t.Logf("%s %s %+v", name, e.id, e.script)

	found, err := act(h.t.Context(), inbox.KeyOf(eventOf(e.id)))
	require.OK(h.t, err)
	require.Equal(h.t, name+" has found the event", found == 1, wantFound)
}

func (h history) edit(ctx context.Context, keys ...inbox.Key) (found int64, err error) {
	for _, e := range testdb.Entries(h.t, h.service.Inbox, inbox.Filter{Keys: keys, State: inbox.StateDead}) {
		found, err = found+1, errors.Join(err, h.service.Inbox.RequeueEdited(ctx, e.Key, e.Revision, []byte(editedOf(e.Event.ID))))
	}

	return found, err
}

// requeueBesideSuccessor requeues a dead letter while another event of its ordering key runs, if there is such a pair.
func (h history) requeueBesideSuccessor() bool {
	if !h.model.mode.isOrdered() || h.model.has(timeout) {
		return false
	}

	for _, dead := range h.model.events {
		i := slices.IndexFunc(h.model.events, func(e *event) bool {
			return dead.isDead() && e.customer == dead.customer && e.queued && h.model.hasTurn(e)
		})
		if i < 0 {
			continue
		}

		successor := h.model.events[i]
		h.rescript(successor, h.pick(retryAfter, retryAfter, fail, succeed))
		h.rescript(dead, succeed)

		gate := h.service.addGate(successor.id)
		h.operate("run", successor, h.service.Inbox.Requeue, h.model.requeue(successor))
		require.Await(h.t, "the attempt at "+successor.id, gate.reached)
		h.operate("meanwhile requeue", dead, h.service.Inbox.Requeue, h.model.requeue(dead))
		close(gate.open)
		h.model.attempt(successor)

		return true
	}

	return false
}

// failPublishing adds events whose first publish fails. They have their own ordering keys, so that they hold back no other event.
func (h history) failPublishing() {
	if !h.model.has(outputs) && !h.model.has(publishing) {
		return
	}

	var keys []inbox.Key

	for range perCustomer { // the next burst must begin with a new customer
		id := fmt.Sprint("e", len(h.model.events))
		e, f := &event{id: id, customer: id}, []fault{lostMessage, lostConfirmation}[h.random.IntN(2)]
		h.model.events, keys = append(h.model.events, e), append(keys, inbox.KeyOf(eventOf(id)))

		h.t.Logf("%s of %s", f, id)
		h.rescript(e, succeed)
		h.service.setFault(id, f)

		if f == lostConfirmation {
			h.model.loseConfirmation(e)
		}

		h.send(h.plan(e, delivery{copies: 1 + h.random.IntN(2), redelivered: h.oneIn(5)}))

		// The only copy gets no hold, so the plugin publishes its messages.
		if isRelayed := h.model.has(onlyCopy) && h.model.has(plugin); h.model.mode == ordinary && !isRelayed {
			e.want.Duplicates++ // the redelivery, or the end of the hold
		}
	}

	h.model.settle()
	h.awaitAgreement(keys...)
}

// refuseOutputs adds events whose message the broker rejects once. Each event is acked, and its duplicate sends the saved message.
func (h history) refuseOutputs() {
	for range perCustomer {
		id := fmt.Sprint("e", len(h.model.events))
		e := &event{id: id, customer: id}
		h.model.events = append(h.model.events, e)

		h.rescript(e, succeed)
		h.service.setFault(id, refusal)
		h.send(h.plan(e, delivery{copies: 1}))
		h.send(h.plan(e, delivery{copies: 1}))
	}
}

func (h history) restart() {
	h.t.Log("restart")
	h.service.stopHandler()

	if !h.model.has(heartbeat) {
		h.service.startHandler(h.t)

		return
	}

	mark := []inbox.ConsumerMark{inbox.MarkNone, inbox.MarkRetired, inbox.MarkScalesToZero}[h.random.IntN(3)]
	h.t.Logf("mark %q", mark)
	require.OK(h.t, h.service.Inbox.MarkConsumer(h.t.Context(), consumer, mark, inbox.Attribution{}))

	if mark == inbox.MarkRetired {
		h.service.awaitHealth(h.t, 0, inbox.HealthRetired)
	} else { // a live process that cannot receive messages has not scaled to zero
		h.service.awaitHealth(h.t, 0, inbox.HealthUnready)
	}

	h.service.startHandler(h.t)
	h.service.awaitHealth(h.t, 1, inbox.HealthOK, inbox.HealthFailing, inbox.HealthBehind) // scripts make events fail and wait
}

func (h history) shutDownWhileRunning() {
	e := &event{id: "last", customer: "last"}
	h.service.setScript(e.id, script{action: h.pick(outlast, giveUp)})
	h.service.broker.send(h.service.broker.ctx, messageOf(e))
	require.Await(h.t, "the last handler", h.service.outlasting)
	require.OK(h.t, h.service.router.Close())
	require.Equal(h.t, "effects after the shutdown", h.service.Effects(h.t)[forbiddenEffect+e.id], 0)
}

func (h history) addEvents() []*event {
	first := len(h.model.events)
	storm := h.oneIn(3) // all fail in their writes, each in its own way
	calm := h.oneIn(3)  // all succeed, so that shared transactions commit

	for i := first; i < first+burst; i++ {
		e := &event{id: fmt.Sprint("e", i), customer: fmt.Sprint("c", i/perCustomer)}
		h.model.events = append(h.model.events, e)

		switch {
		case i == first && h.model.has(timeout):
			h.rescript(e, hang)
		case storm:
			e.script = script{action: h.pick(fail, reject, reject, retryAfter)}
			h.service.setScript(e.id, e.script)
		case calm:
			h.rescript(e, succeed)
		default:
			h.rescript(e, h.randomAction())
		}

		h.handleElsewhere(i)
	}

	return h.model.events[first:]
}

// handleElsewhere gives a new event to the processes that a change of identity involves.
func (h history) handleElsewhere(i int) {
	switch e := h.model.events[i]; {
	case h.model.has(renamed):
		if e.want.SiblingEffects = 1; h.oneIn(4) {
			e.predecessor, e.want.Effects, e.want.SiblingEffects = e, 1, 0
			h.service.handleElsewhere(h.t, messageOf(e), formerConsumer, payloadOf(e.id))
		}

		h.service.handleElsewhere(h.t, messageOf(e), siblingConsumer, siblingEffect+e.id, renamed.option)
	case h.model.has(sharedFormerID) && i%perCustomer > 0:
		e.predecessor = h.model.events[i-1].predecessor
	case h.model.has(sharedFormerID) && h.oneIn(4):
		e.predecessor, e.want.Effects = e, 1
		h.service.handleElsewhere(h.t, messageOf(e), consumer, payloadOf(e.id), inbox.WithEventID(customerOf))
	}
}

func (h history) randomAction() action {
	if h.model.has(refusals) && h.oneIn(3) {
		if h.service.Engine.Dialect == inbox.Postgres { // SQLite grants every level, and MySQL's handler may have adapted
			return h.pick(refuse, refuse, stricter)
		}

		return refuse
	}

	return h.pick(succeed, succeed, succeed, fail, fail, panics, reject, reject, retryAfter, skip, timeOut, loop, tolerate)
}

func (h history) rescript(e *event, a action) {
	if (a == timeOut || a == loop) && h.service.Engine.Dialect == inbox.MySQL { // its query would move the handler to SERIALIZABLE
		a = tolerate
	}

	w := h.model.wiring
	e.script = script{action: a, early: h.oneIn(3), once: h.oneIn(2), undoes: h.oneIn(4) && w.has(failingInTx)}

	if (a == timeOut || a == loop || a == tolerate) && !w.wrapsHandler() { // in front of InTx, their statements would use the pool
		e.early = false
	}

	switch {
	case w.wrapsHandler() && (w.has(oneConnection) || h.service.Engine.Dialect == inbox.SQLite): // Once refuses that
		e.once = false
	case !w.wrapsHandler() && w.mode.isDirect() && a == skip: // the inbox would not see the duplicates
		e.early = false
	}

	h.service.setScript(e.id, e.script)
}

func messageOf(e *event) *message.Message {
	msg := message.NewMessage(e.id, []byte(payloadOf(e.id)))
	msg.Metadata.Set("customer", e.customer)

	return msg
}

func (h history) deliver(events ...*event) {
	var messages []*message.Message

	for _, e := range events {
		d := delivery{copies: 1 + h.random.IntN(2), delayed: h.oneIn(8), redelivered: h.oneIn(5), altered: h.oneIn(3) && e.isDuplicate()}
		if e.want.Returned+e.want.Sent > 0 && (d.delayed || h.model.isHeld(e)) {
			h.service.deletePublished(h.t) // otherwise the duplicate would be stored, and wait for its turn to publish them
		}

		messages = append(messages, h.plan(e, d)...)
	}

	h.send(messages)
}

// plan gives a delivery to the model, and returns its messages for the service.
func (h history) plan(e *event, d delivery) []*message.Message {
	h.t.Logf("deliver %s %+v %+v", e.id, d, e.script)
	h.model.deliver(e, d)

	msg := messageOf(e)
	msg.Metadata.Set("_watermill_amqp_redelivered", strconv.FormatBool(d.redelivered))

	if d.altered {
		msg.Payload = []byte(alteredOf(e.id))
	}

	if d.delayed {
		delay.Message(msg, delay.For(time.Hour))
	}

	return slices.Repeat([]*message.Message{msg}, d.copies)
}

func (h history) send(messages []*message.Message) {
	h.service.broker.deliver(h.t, messages...)

	if h.model.has(broadcast) {
		h.service.broadcasts.deliver(h.t, messages...)
	}
}

// awaitAgreement waits until the service is as the model predicts. Meanwhile it ends the backoff of the hurried events.
func (h history) awaitAgreement(hurried ...inbox.Key) {
	var differences []string

	defer func() {
		for _, line := range differences {
			h.t.Error(line)
		}
	}()

	require.Eventually(h.t, fmt.Sprintf("the inbox agrees with the model (-seed %d)", *seed), func() bool {
		if len(hurried) > 0 {
			_, err := h.service.Inbox.Requeue(h.t.Context(), hurried...)
			require.OK(h.t, err)
		}

		differences = h.service.differences(h.t, h.model)

		if h.service.readTimeouts(); h.service.tooSlow {
			differences = nil
		}

		return len(differences) == 0
	})
}
