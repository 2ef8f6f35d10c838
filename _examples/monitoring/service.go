package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/metrics"
)

// service is a consumer with its own inbox. The label "inbox" of its metrics is the name of the alert that it causes.
type service struct {
	problem

	db       *database // not through the proxy
	proxy    *proxy
	pool     *sql.DB
	table    string
	metrics  *metrics.Metrics
	second   *metrics.Metrics // of the second process
	broker   *gochannel.GoChannel
	resolved chan struct{} // closed when the problem is resolved
	sending  sync.WaitGroup

	inbox      *inbox.Inbox
	router     *message.Router
	upkeep     sync.WaitGroup
	stopUpkeep context.CancelFunc
}

const (
	topic          = "payments"
	maxConnections = 5
)

func newService(ctx context.Context, env *environment, p problem) (s *service, err error) {
	s = &service{problem: p, db: env.db, table: env.db.schema + "." + strings.ToLower(p.alert), resolved: make(chan struct{})}
	if s.proxy, err = newProxy(env.db.dsn.Host); err != nil {
		return nil, err
	}

	dsn := *env.db.dsn
	dsn.Host = s.proxy.Addr().String()

	if s.pool, err = sql.Open("postgres", dsn.String()); err != nil {
		return nil, err
	}

	// The in-memory broker delivers any number of messages at once. On a slow machine each would open a connection.
	s.pool.SetMaxOpenConns(maxConnections)
	s.pool.SetMaxIdleConns(maxConnections)
	s.pool.SetConnMaxIdleTime(time.Minute)

	patient := metrics.WithScrapeTimeout(patience) // on a busy machine, a slow query is no outage

	if s.metrics, err = metrics.New(env.registry, metrics.WithName(p.alert), patient); err != nil {
		return nil, err
	}

	if s.second, err = metrics.New(env.second, metrics.WithName(p.alert), patient); err != nil {
		return nil, err
	}

	s.broker = gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	env.services[p.alert] = s

	return s, s.deploy(ctx)
}

// deploy starts the service. If the service does upkeep, deploy returns after the first pass.
func (s *service) deploy(ctx context.Context) (err error) {
	opts := []inbox.Option{
		inbox.WithTable(s.table),
		inbox.WithHooks(s.metrics.Hooks()),
		inbox.WithEventTime(eventTime),
		inbox.WithTxTimeout(40 * time.Second),
		inbox.WithLogger(watermill.NopLogger{}), // the staged failures would bury the alerts
	}

	if s.options != nil {
		opts = append(opts, s.options(s)...)
	}

	if s.inbox, err = inbox.New(s.pool, inbox.Postgres, opts...); err != nil {
		return err
	}

	if err := s.inbox.Migrate(ctx); err != nil {
		return err
	}

	s.metrics.Watch(s.inbox)

	if s.router, err = message.NewRouter(message.RouterConfig{CloseTimeout: 10 * time.Second}, watermill.NopLogger{}); err != nil {
		return err
	}

	broker := &sharedSubscriber{Subscriber: s.broker, subscribed: make(chan struct{})}

	var sub message.Subscriber = broker
	how := append([]inbox.SubscriberOption{inbox.WithMaxAttempts(1)}, s.subscriberOptions...)
	if s.lossy {
		s.router.AddMiddleware(dropFailures)
	}

	if !s.stored {
		how = append(how, inbox.WithStoreOnFailure())
		s.router.AddMiddleware(s.inbox.Middleware)
	}

	if !s.lossy {
		if sub, err = s.inbox.Subscriber("billing", sub, how...); err != nil {
			return err
		}
	}

	s.router.AddConsumerHandler("billing", topic, sub, func(msg *message.Message) error {
		if s.handle == nil || s.isResolved() {
			return nil
		}

		return s.handle(s, msg)
	})

	go func() { _ = s.router.Run(context.WithoutCancel(ctx)) }() // until stop closes it

	<-s.router.Running()
	<-broker.subscribed // or the in-memory broker drops what is published

	if s.noUpkeep && !s.isResolved() {
		s.stopUpkeep = func() {}

		return nil
	}

	return s.startUpkeep(ctx)
}

// dropFailures stands in for a broker that does not deliver a nacked message again.
func dropFailures(next message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		produced, _ := next(msg)

		return produced, nil
	}
}

// startUpkeep runs the upkeep until the service stops. It returns after the first pass of each duty.
func (s *service) startUpkeep(ctx context.Context) error {
	upkeep, cancel := context.WithCancel(context.WithoutCancel(ctx))
	s.stopUpkeep = cancel
	s.upkeep.Go(func() { _ = s.inbox.Run(upkeep) })

	return waitUntil(ctx, func() (bool, error) {
		stats, err := s.inbox.Stats(ctx)

		has := func(duty string) bool {
			return slices.ContainsFunc(stats.Upkeep, func(u inbox.UpkeepStats) bool { return u.Duty == duty })
		}

		return has("stale") && (stats.Retention == 0 || has("purge")), err
	})
}

// stop stops what deploy has started.
func (s *service) stop() error {
	if s.stopUpkeep == nil {
		return nil // deploy has failed
	}

	s.stopUpkeep()
	s.upkeep.Wait()

	return s.router.Close()
}

// redeploy restarts the service, as a rolling deploy does.
func redeploy(ctx context.Context, s *service) error {
	if err := s.stop(); err != nil {
		return err
	}

	return s.deploy(ctx)
}

func (s *service) close() error {
	if !s.isResolved() {
		close(s.resolved)
	}

	s.sending.Wait()

	return errors.Join(s.stop(), s.broker.Close(), s.pool.Close(), s.proxy.close())
}

// resolve ends the problem.
func (s *service) resolve(ctx context.Context) error {
	close(s.resolved)

	if s.fix == nil {
		return nil
	}

	return s.fix(ctx, s)
}

func (s *service) isResolved() bool {
	select {
	case <-s.resolved:
		return true
	default:
		return false
	}
}

// event is what a producer sends. If it is sent again, it has the same id and time.
type event struct {
	id   string
	made time.Time
}

func newEvent(ago time.Duration) event { return event{uuid.NewString(), time.Now().Add(-ago)} }

func (s *service) publish(e event) error {
	msg := message.NewMessage(e.id, message.Payload("payment"))
	msg.Metadata.Set("event_time", e.made.Format(time.RFC3339Nano))

	return s.broker.Publish(topic, msg)
}

// eventTime returns the time that publish has set.
func eventTime(msg *message.Message) (time.Time, bool) {
	t, err := time.Parse(time.RFC3339Nano, msg.Metadata.Get("event_time"))

	return t, err == nil
}

// backdate makes a time in one of the service's tables earlier. It waits until there is a row.
func (s *service) backdate(ctx context.Context, suffix, column string, by time.Duration) error {
	query := fmt.Sprintf("UPDATE %s%s SET %s = %[3]s - $1 * interval '1 s' WHERE %[3]s IS NOT NULL", s.table, suffix, column)

	return waitUntil(ctx, func() (bool, error) {
		result, err := s.db.ExecContext(ctx, query, by.Seconds())
		if err != nil {
			return false, err
		}

		n, err := result.RowsAffected()

		return n > 0, err
	})
}

// waitUntil calls done until it returns true or an error.
func waitUntil(ctx context.Context, done func() (bool, error)) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()

	for {
		if ok, err := done(); ok || err != nil {
			return err
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// sharedSubscriber stays open when a router closes it, so that the next router can use it.
type sharedSubscriber struct {
	message.Subscriber
	once       sync.Once
	subscribed chan struct{}
}

// Subscribe closes subscribed when it is done.
func (l *sharedSubscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	defer l.once.Do(func() { close(l.subscribed) })

	return l.Subscriber.Subscribe(ctx, topic)
}

// Close does nothing.
func (*sharedSubscriber) Close() error { return nil }
