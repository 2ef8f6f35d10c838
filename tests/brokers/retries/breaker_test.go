package retries_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/sony/gobreaker"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func customerOf(msg *message.Message) string { return msg.Metadata[kafka.MetadataRecordKey] }

// keyedPreset returns a server's preset, with the customer as the ordering key.
func keyedPreset(t *testing.T, server string) clients.Preset {
	t.Helper()

	preset := clients.PresetOf(t, server)
	if server != "kafka" { // where the customer is the record's key
		preset.Key = customerOf
	}

	return preset
}

func TestOpenBreakerLeavesTheBacklogInTheBrokerAndKeepsItsOrder(t *testing.T) {
	t.Parallel()

	const events, customers, prefetch = 100, 4, 16

	for _, c := range []struct {
		server   string
		inside   bool // of the transaction
		batching int
	}{{"nats", false, 1}, {"nats", true, 8}, {"kafka", false, 8}} {
		if !servers.Included(t, c.server) {
			continue
		}

		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			t.Parallel()

			var (
				db, topic, router = testdb.Open(t, testdb.Default()), clients.NewName(), message.NewDefaultRouter(nil)
				ib                = db.New(t, inbox.WithLogger(running.Log(t)), inbox.WithBatching(c.batching))
				sub, pub          = keyedPreset(t, c.server).Subscriber(t, topic), clients.PresetOf(t, c.server).Publisher(t)
				recovered         atomic.Bool
				dispatches        atomic.Int32
				mu                sync.Mutex
				want, got         = make(map[string][]string), make(map[string][]string)
			)

			for n := range events {
				msg := message.NewMessage(fmt.Sprint("e", n), nil)
				msg.Metadata.Set(kafka.MetadataRecordKey, fmt.Sprint("c", n%customers))
				want[customerOf(msg)] = append(want[customerOf(msg)], msg.UUID)
				require.OK(t, pub.Publish(topic, msg))
			}

			charge := func(msg *message.Message) ([]*message.Message, error) {
				if !recovered.Load() {
					return nil, errors.New("the provider is down")
				}

				inbox.AfterCommit(msg.Context(), func(context.Context) {
					mu.Lock()
					defer mu.Unlock()

					got[customerOf(msg)] = append(got[customerOf(msg)], msg.UUID)
				})

				return nil, nil
			}

			breaker := middleware.NewCircuitBreaker(gobreaker.Settings{
				Timeout: time.Second, ReadyToTrip: func(gobreaker.Counts) bool { return true },
			})

			if c.inside {
				charge = breaker.Middleware(charge)
			} else {
				router.AddMiddleware(breaker.Middleware)
			}

			router.AddSubscriberDecorators(message.MessageTransformSubscriberDecorator(func(*message.Message) { dispatches.Add(1) }))

			_, err := ib.AddHandler(router, "billing", topic, sub, "none", running.Failing(nil), charge, inbox.WithBackoff(100*time.Millisecond, time.Second))
			require.OK(t, err)
			running.Run(t, router)
			require.Eventually(t, "many dispatches", func() bool { return dispatches.Load() > 2*prefetch })

			if stored := len(testdb.Unfinished(t, ib)); stored > prefetch {
				t.Errorf("%d of %d messages have left the broker", stored, events)
			}

			recovered.Store(true)
			require.Eventually(t, "all events", func() bool {
				return db.Int(t, "SELECT count(*) FROM "+db.Table("inbox")+" WHERE processed_at IS NOT NULL") == events
			})
			require.OK(t, router.Close())

			mu.Lock()
			defer mu.Unlock()

			require.Equal(t, "the events of each customer", got, want)
		})
	}
}
