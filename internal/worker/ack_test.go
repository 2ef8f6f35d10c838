package worker

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
	"github.com/watermill-inbox/inbox/internal/store"
)

func TestAShutdownNacksAWaitingMessage(t *testing.T) {
	t.Parallel()

	for name, wait := range map[string]func(s *subscription, msg *message.Message){
		"in front of a full channel of arrivals": func(s *subscription, msg *message.Message) {
			s.receive(channelWith(msg))
		},
		"in the channel of arrivals": func(s *subscription, msg *message.Message) {
			s.receiver.arrivals = channelWith(msg)
			s.drainArrivals()
		},
		"behind a crash suspect": func(s *subscription, msg *message.Message) {
			s.workers.quarantine.exclusive.Store(true)
			s.dispatchAfterQuarantine(&delivery{arrived: msg, cancel: func(error) {}})
		},
		"with a ticket": func(_ *subscription, msg *message.Message) {
			msg.SetContext(ordering.Start("k").Next().NewContext(msg.Context(), msg, func() {}))
			nackInOrder(msg)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			synctest.Test(t, func(t *testing.T) {
				s := &subscription{workers: &Workers{}, life: newLifetime(t.Context(), t.Context())}
				msg := message.NewMessage("1", nil)

				go wait(s, msg)

				synctest.Wait()
				s.life.endReceiving(errClosed)
				s.life.endWorking(errClosed)
				synctest.Wait()

				if !msgstate.IsNacked(msg) {
					t.Error("the message is not nacked")
				}
			})
		})
	}
}

func channelWith(msg *message.Message) chan *message.Message {
	messages := make(chan *message.Message, 1)
	messages <- msg

	return messages
}

func TestAnOversizeMessageDoesNotCountAsStored(t *testing.T) {
	t.Parallel()

	s := &subscription{sizeLimit: sizeLimit{bytes: 1}}
	msg := message.NewMessage("1", []byte("too large"))

	if _, err := s.storeLeased(&delivery{arrived: msg}, time.Time{}, nil); !errors.As(err, new(oversizeError)) {
		t.Errorf("storing a failed message returned %v", err)
	}

	s.settings.KeepCollisions = true

	if err := s.keepCollision(msg, store.Event{}); !errors.As(err, new(oversizeError)) {
		t.Errorf("storing a collision returned %v", err)
	}
}
