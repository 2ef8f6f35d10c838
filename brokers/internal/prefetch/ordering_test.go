package prefetch_test

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

func ticketOf(msg *message.Message) *ordering.Ticket { return ordering.FromContext(msg.Context()) }

func TestTheNextOfAKeyComesWhenTheInboxHasTheOneBefore(t *testing.T) {
	t.Parallel()
	inBubble(t, prefetch.Options{Prefetch: 10, Resend: true}, func(s *subscription) {
		src := s.open()
		s.offer(src, "a", "1", "2")

		first := s.expect("1")[0]
		ticketOf(first).DispatchNext()
		ticketOf(first).DispatchNext()

		second := s.expect("2")[0]
		ticketOf(second).DispatchNext()
		s.offer(src, "a", "3", "4") // they arrive after that
		third := s.expect("3")[0]

		second.Ack()
		third.Ack()
		s.expect() // the third has not said that the next may come, and the first is still out
		first.Ack()
		s.expect("4")
		src.Drop(errRevoked)
	})
}

func TestAfterANackAKeyGoesOnWhenAllAreBack(t *testing.T) {
	t.Parallel()

	for _, resend := range []bool{true, false} {
		t.Run("resend "+strconv.FormatBool(resend), func(t *testing.T) {
			t.Parallel()
			inBubble(t, prefetch.Options{Prefetch: 10, Resend: resend}, func(s *subscription) {
				src := s.open()
				s.offer(src, "a", "1", "2", "3", "4")

				messages := []*message.Message{}
				for _, name := range []string{"1", "2", "3"} {
					messages = append(messages, s.expect(name)...)
					if name != "3" {
						ticketOf(messages[len(messages)-1]).DispatchNext()
					}
				}

				messages[0].Nack()
				s.expect()
				ticketOf(messages[2]).DispatchNext()
				ticketOf(messages[2]).NackAfterPredecessor()
				time.Sleep(2 * nackPause)
				s.expect()
				ticketOf(messages[1]).NackAfterPredecessor()
				time.Sleep(nackPause)

				if !resend {
					s.expectTold("nack 1") // and nothing about those that were refused
					s.expect()

					again := s.delivery("1", "a")
					again.Redelivered = true
					src.Offer(src.Prepare(again))
				}

				for _, name := range []string{"1", "2", "3", "4"} {
					s.expect(name)[0].Ack()
				}

				src.Drop(errRevoked)
			})
		})
	}
}

// consumer does what the router and the inbox do, and fails now and then.
type consumer struct {
	running sync.WaitGroup

	mu      sync.Mutex
	done    map[string]bool
	effects [][]int // by key
}

// consume handles all messages of a subscription, whose names are numbers and whose keys are these modulo keys.
func (s *subscription) consume(keys int) *consumer {
	c := &consumer{done: map[string]bool{}, effects: make([][]int, keys)}

	go func() {
		for msg := range s.Messages() {
			c.running.Go(func() { c.handle(msg) })
		}
	}()

	return c
}

func (c *consumer) handle(msg *message.Message) {
	ticket, now := ticketOf(msg), func(percent int) bool { return rand.IntN(100) < percent }
	doze := func() { time.Sleep(time.Duration(rand.IntN(50)) * time.Millisecond) }

	doze()

	if now(3) { // before it is in the inbox
		msg.Nack()

		return
	}

	ticket.DispatchNext()
	doze()

	if <-ticket.PredecessorDone(); ticket.PredecessorFailed() {
		ticket.NackAfterPredecessor()

		return
	}

	if now(5) {
		ticket.RecordOutcome(errors.New("it fails"))
		doze()
		msg.Nack()

		return
	}

	c.affect(msg)
	ticket.RecordOutcome(nil)
	doze()

	if now(3) { // after the commit
		msg.Nack()
	} else {
		msg.Ack()
	}
}

func (c *consumer) affect(msg *message.Message) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if !c.done[msg.UUID] {
		i, _ := strconv.Atoi(msg.UUID)
		c.done[msg.UUID] = true
		c.effects[i%len(c.effects)] = append(c.effects[i%len(c.effects)], i)
	}
}

// requireOrder waits for running handlers, and fails unless each message has had its effect, after those before it.
func (c *consumer) requireOrder(t *testing.T, messages int) {
	t.Helper()
	c.running.Wait()

	want := make([][]int, len(c.effects))
	for i := range messages {
		want[i%len(want)] = append(want[i%len(want)], i)
	}

	if !reflect.DeepEqual(c.effects, want) {
		t.Errorf("effects %v", c.effects)
	}
}

const (
	messages = 100
	keys     = 3
)

func (s *subscription) numbered(i int) prefetch.Delivery {
	return s.delivery(strconv.Itoa(i), strconv.Itoa(i%keys))
}

func TestTheEffectsOfAKeyAreInOrderWhateverFails(t *testing.T) {
	t.Parallel()

	t.Run("while its partition is revoked again and again", func(t *testing.T) {
		t.Parallel()

		for range 30 {
			inBubble(t, prefetch.Options{Prefetch: 12, Resend: true}, func(s *subscription) {
				c := s.consume(keys)

				for next := 0; next < messages; {
					src, marked := s.openMarked()
					marked.Store(int64(next))

					for i := next; i < messages && rand.IntN(40) > 0; i++ {
						src.Add(src.Prepare(s.numbered(i)))
					}

					time.Sleep(time.Duration(rand.IntN(500)) * time.Millisecond)
					src.Drain(errRevoked, 0, time.Duration(rand.IntN(100))*time.Millisecond)

					next = int(marked.Load())
				}

				c.requireOrder(t, messages)
			})
		}
	})

	t.Run("while messages are given back", func(t *testing.T) {
		t.Parallel()

		for range 30 {
			inBubble(t, prefetch.Options{Prefetch: messages}, func(s *subscription) {
				c, src := s.consume(keys), s.open()

				var acked sync.WaitGroup

				for i := range messages {
					acked.Add(1)

					d := s.numbered(i)
					d.ID = uint64(i)
					d.BrokerMessage = queue{delivered{s.broker, strconv.Itoa(i)}, acked.Done, func() {
						d.Redelivered = true
						time.AfterFunc(time.Millisecond, func() { src.Offer(src.Prepare(d)) })
					}}
					src.Offer(src.Prepare(d))
				}

				acked.Wait()
				c.requireOrder(t, messages)
				src.Drop(errRevoked)
			})
		}
	})
}

// queue is a broker that delivers nacked messages again.
type queue struct {
	delivered
	acked func()
	again func()
}

func (q queue) Ack() { q.acked() }

func (q queue) Nack() time.Duration {
	q.again()

	return 0
}
