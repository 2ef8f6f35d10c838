package metrics_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"go.uber.org/goleak"
	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/metrics"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("database/sql.(*DB).connectionOpener"))
}

// service is an inbox whose metrics are in a registry of its own.
type service struct {
	*inbox.Inbox
	db       *sql.DB
	registry *prometheus.Registry
	metrics  *metrics.Metrics
}

func newService(t *testing.T, opts ...metrics.Option) *service {
	t.Helper()

	db, err := sql.Open("sqlite", "file:"+filepath.Join(t.TempDir(), "inbox.db")+"?_pragma=journal_mode(wal)&_pragma=busy_timeout(10000)&_txlock=immediate")
	requireOK(t, err)
	t.Cleanup(func() { requireOK(t, db.Close()) })

	s := &service{db: db, registry: prometheus.NewPedanticRegistry()}
	m, err := metrics.New(s.registry, opts...)
	requireOK(t, err)

	s.Inbox, err = inbox.New(db, inbox.SQLite, inbox.WithHooks(m.Hooks()), inbox.WithRetention(time.Hour),
		inbox.WithConsumer(func(msg *message.Message) string { return msg.Metadata["consumer"] }))
	requireOK(t, err)
	requireOK(t, s.Migrate(t.Context()))
	m.Watch(s.Inbox)
	s.metrics = m

	return s
}

// handle delivers an event to a consumer whose handler returns err.
func (s *service) handle(consumer, id string, err error) {
	msg := message.NewMessage(id, []byte("secret payload"))
	msg.Metadata = message.Metadata{"consumer": consumer, "event_type": "secret type"}
	_, _ = s.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, err })(msg)
}

// has fails unless the metrics have these lines, comments left out.
func (s *service) has(t *testing.T, want string) {
	t.Helper()

	got := gathered(t, s.registry)
	for line := range strings.Lines(want) {
		if line = strings.TrimSpace(line); line != "" && !strings.Contains(got, line+"\n") {
			t.Errorf("no %s in\n%s", line, got)
		}
	}
}

func gathered(t *testing.T, g prometheus.Gatherer) string {
	t.Helper()

	families, err := g.Gather()
	requireOK(t, err)

	var b strings.Builder

	for _, f := range families {
		for _, m := range f.GetMetric() {
			var labels []string
			for _, l := range m.GetLabel() {
				labels = append(labels, fmt.Sprintf("%s=%q", l.GetName(), l.GetValue()))
			}

			value := m.GetCounter().GetValue() + m.GetGauge().GetValue() +
				float64(m.GetHistogram().GetSampleCount()+m.GetSummary().GetSampleCount())
			fmt.Fprintf(&b, "%s{%s} %g\n", f.GetName(), strings.Join(labels, ","), value)
		}
	}

	return b.String()
}

func requireOK(t *testing.T, err error) {
	t.Helper()

	if err != nil {
		t.Fatal(err)
	}
}

// bury makes a dead letter of a message.
func bury(t *testing.T, ib *inbox.Inbox, consumer string, msg *message.Message, cause error) {
	t.Helper()

	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	sub, err := ib.Subscriber(consumer, broker, inbox.WithMaxAttempts(1), inbox.WithStoreOnFailure())
	requireOK(t, err)

	delivered, err := sub.Subscribe(t.Context(), "orders")
	requireOK(t, err)

	go func() {
		failing := <-delivered
		_, _ = ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, cause })(failing)
		failing.Nack()
	}()

	requireOK(t, broker.Publish("orders", msg)) // returns when the message has been acked
	requireOK(t, sub.Close())
	requireOK(t, broker.Close())
}

func TestTheLetterOfARefusedEventIsCountedApart(t *testing.T) {
	t.Parallel()

	s := newService(t)
	msg := message.NewMessage("e1", nil)
	msg.Metadata.Set("consumer", "billing")

	_, _ = s.Middleware(func(*message.Message) ([]*message.Message, error) {
		_, err := s.DB().ExecContext(context.Background(), "DELETE FROM inbox_steps") // lacks the message's context

		return nil, err
	})(msg)

	s.has(t, `
		inbox_refused_letters{consumer="billing",inbox="inbox"} 1
		inbox_collision_letters{consumer="billing",inbox="inbox"} 0
		inbox_unfinished_events{consumer="billing",inbox="inbox",state="dead"} 0`)
}

func TestEventsAreCountedByConsumer(t *testing.T) {
	t.Parallel()

	s := newService(t)

	for range 3 {
		s.handle("billing", "0197a3c2-8f00-7000-8000-000000000001", nil)
	}

	s.handle("mailer", "e2", errors.New("broken"))

	broken := message.NewMessage("e2", []byte("secret payload"))
	broken.Metadata = message.Metadata{"consumer": "mailer", "event_type": "secret type"}
	bury(t, s.Inbox, "mailer", broken, errors.New("broken"))
	s.handle("mailer", "e3", inbox.ErrSkip)
	s.has(t, `
		inbox_processed_total{consumer="billing",inbox="inbox"} 1
		inbox_duplicates_total{consumer="billing",inbox="inbox"} 2
		inbox_failures_total{consumer="mailer",inbox="inbox"} 2
		inbox_dead_letters_total{consumer="mailer",inbox="inbox"} 1
		inbox_step_duration_seconds{inbox="inbox",step="handler",success="true"} 1
		inbox_step_duration_seconds{inbox="inbox",step="commit",success="true"} 1
		inbox_step_duration_seconds{inbox="inbox",step="handler",success="false"} 3
		inbox_handler_duration_seconds{consumer="billing",inbox="inbox"} 1
		inbox_handler_duration_seconds{consumer="mailer",inbox="inbox"} 3
		inbox_batch_events{inbox="inbox",step="claim"} 6
		inbox_event_lag_seconds{consumer="billing",inbox="inbox"} 1
		inbox_unfinished_events{consumer="mailer",inbox="inbox",state="dead"} 1
		inbox_unfinished_events{consumer="mailer",inbox="inbox",state="received"} 0
		inbox_partitions{inbox="inbox"} 0
		inbox_retention_seconds{inbox="inbox"} 3600
		inbox_up{inbox="inbox"} 1`)

	if all := gathered(t, s.registry); strings.Contains(all, "secret") {
		t.Errorf("something of a message is in\n%s", all)
	}
}

func TestUpkeepIsCountedAndTimed(t *testing.T) {
	t.Parallel()

	registry := prometheus.NewRegistry()
	m, err := metrics.New(registry)
	requireOK(t, err)

	h := m.Hooks()
	h.Upkept(t.Context(), "purge", nil)
	h.Upkept(t.Context(), "purge", errors.New("broken"))
	h.Purged(t.Context(), 7)
	h.Archived(t.Context(), 5)

	s := service{registry: registry}
	s.has(t, `
		inbox_upkeep_passes_total{duty="purge",inbox="inbox",success="true"} 1
		inbox_upkeep_passes_total{duty="purge",inbox="inbox",success="false"} 1
		inbox_purged_rows_total{inbox="inbox"} 7
		inbox_archived_rows_total{inbox="inbox"} 5`)
}

func TestTimesOfUpkeepAreThoseOfAnyProcess(t *testing.T) {
	t.Parallel()

	s := newService(t)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)

	go func() { ended <- s.Run(ctx) }()

	deadline := time.Now().Add(time.Minute)
	for !strings.Contains(gathered(t, s.registry), `inbox_upkeep_last_success_timestamp_seconds{duty="stale"`) {
		if time.Now().After(deadline) {
			t.Fatal("no pass of the upkeep is seen")
		}

		time.Sleep(10 * time.Millisecond)
	}

	cancel()
	requireOK(t, <-ended)
}

func TestNamesFollowPrometheus(t *testing.T) {
	t.Parallel()

	s := newService(t, metrics.WithNamespace("shop"))
	s.handle("billing", "0197a3c2-8f00-7000-8000-000000000001", nil)
	s.metrics.Hooks().Upkept(t.Context(), "purge", nil)

	problems, err := testutil.GatherAndLint(s.registry)
	requireOK(t, err)

	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}

	s.has(t, `
		shop_inbox_processed_total{consumer="billing",inbox="inbox"} 1
		shop_inbox_dead_letters_total{consumer="billing",inbox="inbox"} 0
		shop_inbox_event_lag_seconds{consumer="billing",inbox="inbox"} 1
		shop_inbox_upkeep_passes_total{duty="purge",inbox="inbox",success="true"} 1`)
}

func TestDatabaseThatDoesNotAnswerHangsNoScrape(t *testing.T) {
	t.Parallel()

	s := newService(t, metrics.WithScrapeTimeout(time.Second))
	s.handle("billing", "e1", nil)
	s.db.SetMaxOpenConns(1)

	conn, err := s.db.Conn(t.Context())
	requireOK(t, err)

	before := s.db.Stats().WaitCount

	var scrapes sync.WaitGroup
	for range 4 {
		scrapes.Go(func() {
			began := time.Now()
			s.has(t, `
				inbox_up{inbox="inbox"} 0
				inbox_processed_total{consumer="billing",inbox="inbox"} 1`)

			if took := time.Since(began); took > 30*time.Second {
				t.Errorf("a scrape took %s", took)
			}
		})
	}

	scrapes.Wait()

	if asked := s.db.Stats().WaitCount - before; asked > 2 {
		t.Errorf("4 scrapes at once asked %d times", asked)
	}

	requireOK(t, conn.Close())

	// A scrape that has a second may miss on a busy machine.
	for deadline := time.Now().Add(time.Minute); !strings.Contains(gathered(t, s.registry), `inbox_up{inbox="inbox"} 1`); {
		if time.Now().After(deadline) {
			t.Fatal("the inbox is not seen up again")
		}

		time.Sleep(10 * time.Millisecond)
	}
}

func TestConsumersBeyondTheBoundAreCountedTogether(t *testing.T) {
	t.Parallel()

	s := newService(t, metrics.WithMaxConsumers(2))

	for i := range 5 {
		s.handle(fmt.Sprint("c", i), "e1", nil)
	}

	s.has(t, `
		inbox_processed_total{consumer="c0",inbox="inbox"} 1
		inbox_processed_total{consumer="c1",inbox="inbox"} 1
		inbox_processed_total{consumer="other",inbox="inbox"} 3`)
}

// TestHundredConsumersMakeFewSeries counts what Prometheus stores of a process in which every consumer went through
// every step, well and badly.
func TestHundredConsumersMakeFewSeries(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		opts       []metrics.Option
		steps, all int
	}{
		"by default":             {nil, 200, 3000},
		"with native histograms": {[]metrics.Option{metrics.WithNativeHistograms()}, 1000, 2000},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newService(t, test.opts...)
			h := s.metrics.Hooks()

			for i := range 100 {
				ev := inbox.Event{Consumer: fmt.Sprint("c", i), Time: time.Now()}
				h.Processed(t.Context(), ev)

				for _, step := range []inbox.StepName{
					inbox.StepStore, inbox.StepClaim, inbox.StepHandler, inbox.StepCommit, inbox.StepComplete,
				} {
					for _, err := range []error{nil, errors.New("broken")} {
						h.Timed(inbox.Step{Name: step, Took: time.Second, Err: err, Events: []inbox.Event{ev}})
					}
				}
			}

			series := stored(t, s.registry)
			if n := series["inbox_step_duration_seconds"]; n == 0 || n > test.steps {
				t.Errorf("durations of steps have %d series, want at most %d", n, test.steps)
			}

			all := 0
			for _, n := range series {
				all += n
			}

			if all > test.all {
				t.Errorf("there are %d series, want at most %d: %v", all, test.all, series)
			}
		})
	}
}

// stored returns how many series Prometheus makes of each metric, if it scrapes native histograms.
func stored(t *testing.T, g prometheus.Gatherer) map[string]int {
	t.Helper()

	families, err := g.Gather()
	requireOK(t, err)

	series := make(map[string]int)

	for _, f := range families {
		for _, m := range f.GetMetric() {
			n := 1

			switch h := m.GetHistogram(); {
			case h != nil && len(h.GetPositiveSpan()) == 0: // not a native one
				n = len(h.GetBucket()) + 3 // +Inf, the sum and the count
			case m.GetSummary() != nil:
				n = len(m.GetSummary().GetQuantile()) + 2
			}

			series[f.GetName()] += n
		}
	}

	return series
}

func TestConsumersOfAnyBytesHaveALabel(t *testing.T) {
	t.Parallel()

	s := newService(t)
	s.handle("a\xffb", "e1", nil)
	s.has(t, "inbox_processed_total{consumer=\"a\uFFFDb\",inbox=\"inbox\"} 1")
}

func TestInboxesOfOneProcessNeedNames(t *testing.T) {
	t.Parallel()

	registry := prometheus.NewRegistry()
	_, err := metrics.New(registry, metrics.WithName("one"))
	requireOK(t, err)
	_, err = metrics.New(registry, metrics.WithName("two"))
	requireOK(t, err)

	before := gathered(t, registry)

	_, err = metrics.New(registry, metrics.WithName("two"))
	if err == nil || !strings.Contains(err.Error(), `"two"`) || !strings.Contains(err.Error(), "WithName") {
		t.Errorf("got %v", err)
	}

	if after := gathered(t, registry); after != before {
		t.Errorf("it changed %s to %s", before, after)
	}
}

func TestBadOptionsAreNamed(t *testing.T) {
	t.Parallel()

	for want, opt := range map[string]metrics.Option{
		"WithName":            metrics.WithName(""),
		"WithNamespace":       metrics.WithNamespace(""),
		"WithScrapeTimeout":   metrics.WithScrapeTimeout(0),
		"WithMaxConsumers(0)": metrics.WithMaxConsumers(0),
		"WithBuckets: 1":      metrics.WithBuckets(1, 1),
		"option 1 of 1":       nil,
	} {
		if _, err := metrics.New(prometheus.NewRegistry(), opt); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}

	if _, err := metrics.New(nil); err == nil || !strings.Contains(err.Error(), "registerer") {
		t.Errorf("got %v", err)
	}
}
