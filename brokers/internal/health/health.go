// Package health tracks whether the subscriptions of a subscriber can receive messages. It backs Subscriber.Ready in
// brokers/amqp, brokers/kafka and brokers/nats, and logs when a subscription loses and regains its broker.
//
// Monitor.mu guards a monitor and its subscriptions. It is not held while logging.
package health

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
	"github.com/watermill-inbox/inbox/internal/advice"
)

// reminderInterval is how often a lasting failure is logged again.
const reminderInterval = time.Minute

var errAllEnded = errors.New("all subscriptions have ended")

// Monitor has the state of a subscriber's subscriptions. The zero value is ready to use, and safe for concurrent use.
type Monitor struct {
	mu            sync.Mutex
	subscribed    bool            // Add was called at least once
	subscriptions []*Subscription // running or aborted
}

// Subscription is the state of one Subscribe. It is safe for concurrent use.
type Subscription struct {
	monitor *Monitor
	topic   string
	logger  watermill.LoggerAdapter
	fields  watermill.LogFields

	failure          error     // nil while the subscription can receive messages
	failedAt, logged time.Time // when the current failure began, and when it was last logged
	ended            bool
}

// Add registers a working subscription. It replaces aborted subscriptions to the same topic.
func (m *Monitor) Add(topic string, logger watermill.LoggerAdapter, fields watermill.LogFields) *Subscription {
	m.mu.Lock()
	defer m.mu.Unlock()

	s := &Subscription{monitor: m, topic: topic, logger: logger, fields: fields}

	m.subscriptions = slices.DeleteFunc(m.subscriptions, func(old *Subscription) bool {
		return old.ended && old.topic == topic
	})
	m.subscriptions = append(m.subscriptions, s)
	m.subscribed = true

	return s
}

// Err returns the failures of all subscriptions, or an error if the last subscription has ended. It returns nil before
// the first subscription.
func (m *Monitor) Err() error {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.subscribed && len(m.subscriptions) == 0 {
		return errAllEnded
	}

	var failures []error

	for _, s := range m.subscriptions {
		if s.failure != nil {
			failures = append(failures, fmt.Errorf("subscription to %q: %w", s.topic, s.failure))
		}
	}

	return errors.Join(failures...)
}

// Lost records why the subscription cannot receive messages. Call it after every failed attempt: it logs the first
// failure, and then one failure a minute.
func (s *Subscription) Lost(cause error) {
	now := time.Now()

	s.monitor.mu.Lock()
	first := s.failure == nil
	due := !s.ended && (first || now.Sub(s.logged) >= reminderInterval)

	if !s.ended {
		s.failure = cause
	}

	if first {
		s.failedAt = now
	}

	if due {
		s.logged = now
	}

	downtime := now.Sub(s.failedAt)
	s.monitor.mu.Unlock()

	switch {
	case due && first:
		advice.BrokerLost.Log(s.logger, cause, s.fields)
	case due:
		advice.BrokerStillLost.Log(s.logger, cause, s.withDowntime(downtime))
	}
}

// Regained records that the subscription can receive messages. It logs only if the subscription was lost.
func (s *Subscription) Regained() {
	s.monitor.mu.Lock()
	recovered := s.failure != nil && !s.ended

	if recovered {
		s.failure = nil
	}

	downtime := time.Since(s.failedAt)
	s.monitor.mu.Unlock()

	if recovered {
		preset.Notice(s.logger, "The subscription has regained its broker", s.withDowntime(downtime))
	}
}

// End removes a subscription that its user has ended. Later calls of the subscription's methods do nothing.
func (s *Subscription) End() {
	s.monitor.mu.Lock()
	defer s.monitor.mu.Unlock()

	if !s.ended {
		s.ended = true
		s.monitor.subscriptions = slices.DeleteFunc(s.monitor.subscriptions, func(other *Subscription) bool {
			return other == s
		})
	}
}

// Abort ends a subscription that cannot continue. [Monitor.Err] returns the cause until the topic is subscribed again.
// Later calls of the subscription's methods do nothing. The caller logs the cause.
func (s *Subscription) Abort(cause error) {
	s.monitor.mu.Lock()
	defer s.monitor.mu.Unlock()

	if !s.ended {
		s.ended = true
		s.failure = cause
	}
}

func (s *Subscription) withDowntime(d time.Duration) watermill.LogFields {
	return s.fields.Add(watermill.LogFields{"down_for": d.Round(time.Millisecond).String()})
}
