package alerts_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/rules"
	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/metrics"
)

type readySubscriber struct{}

func (readySubscriber) Ready(context.Context) error { return nil }

// exposed returns the labels of the series that a service has exposed after a while, by name: one that handled events, well and
// badly. It also returns the series, growing by one a minute, in the notation of promtool's unit tests.
func exposed(t *testing.T) (labels map[string][]string, series string) {
	t.Helper()

	db, err := sql.Open("sqlite", "file:"+filepath.Join(t.TempDir(), "inbox.db"))
	requireOK(t, err)
	defer db.Close()

	registry := prometheus.NewRegistry()
	m, err := metrics.New(registry)
	requireOK(t, err)

	upkept := make(chan string, 100)
	ib, err := inbox.New(db, inbox.SQLite, inbox.WithHooks(m.Hooks()), inbox.WithRetention(time.Minute),
		inbox.WithConsumer(func(*message.Message) string { return "billing" }),
		inbox.WithArchive(func(context.Context, []inbox.Entry) error { return errors.New("no bucket") }),
		inbox.WithHooks(inbox.Hooks{Upkept: func(_ context.Context, duty string, _ error) { upkept <- duty }}))
	requireOK(t, err)
	requireOK(t, ib.Migrate(t.Context()))
	m.Watch(ib)
	m.WatchSubscriber("billing", readySubscriber{})

	handler := ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, nil })
	for _, payload := range []string{"placed", "paid"} {
		_, _ = handler(message.NewMessage("0197a3c2-8f00-7000-8000-000000000001", []byte(payload)))
	}

	fail(t, ib, "dead", func(context.Context) error { return errors.New("broken") })
	fail(t, ib, "postponed", func(ctx context.Context) error { return inbox.RetryAfter(ctx, time.Hour, errors.New("busy")) })
	requireOK(t, ib.Pause(t.Context(), "billing"))
	failToPublish(t, ib)

	_, err = db.ExecContext(t.Context(), `UPDATE inbox SET processed_at = '2001-01-01' WHERE processed_at IS NOT NULL`)
	requireOK(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)

	go func() { ended <- ib.Run(ctx) }()

	for duties := make(map[string]bool); !duties["purge"] || !duties["stale"]; { // the first of them fails
		duties[<-upkept] = true
	}

	cancel()
	requireOK(t, <-ended)

	families, err := registry.Gather()
	requireOK(t, err)

	labels = map[string][]string{
		"inbox_oldest_partition_end_timestamp_seconds": {"inbox"}, // which a service on SQLite does not have
	}

	var load strings.Builder

	add := func(name string, l []string) { fmt.Fprintf(&load, "%s{%s} 0+1x20\n", name, strings.Join(l, ", ")) }

	for _, f := range families {
		for _, m := range f.GetMetric() {
			var l []string
			for _, pair := range m.GetLabel() {
				l = append(l, fmt.Sprintf("%s=%q", pair.GetName(), pair.GetValue()))
			}

			if m.GetHistogram() == nil && m.GetSummary() == nil {
				add(f.GetName(), l)

				continue
			}

			add(f.GetName()+"_sum", l)
			add(f.GetName()+"_count", l)

			if m.GetHistogram() != nil {
				add(f.GetName()+"_bucket", append(l, `le="1"`))
				add(f.GetName()+"_bucket", append(l, `le="+Inf"`))
			}
		}

		var names []string
		for _, l := range f.GetMetric()[0].GetLabel() {
			names = append(names, l.GetName())
		}

		names = slices.Clip(names) // for appending
		labels[f.GetName()] = names

		if kind := f.GetType().String(); kind == "HISTOGRAM" || kind == "SUMMARY" {
			labels[f.GetName()+"_sum"], labels[f.GetName()+"_count"] = names, names

			if kind == "HISTOGRAM" {
				labels[f.GetName()+"_bucket"] = append(names, "le")
			}
		}
	}

	return labels, load.String()
}

func TestQueriesAskForMetricsThatAreThere(t *testing.T) {
	t.Parallel()

	series, _ := exposed(t)
	check := func(where, query string) {
		expr, err := queries.ParseExpr(variables.Replace(query))
		if err != nil {
			t.Errorf("%s: %v", where, err)

			return
		}

		parser.Inspect(expr, func(node parser.Node, path []parser.Node) error {
			s, ok := node.(*parser.VectorSelector)
			if !ok || s.Name == "up" { // Prometheus itself records "up" for each target
				return nil
			}

			has, ok := series[s.Name]
			if !ok {
				t.Errorf("%s asks for %s, which is not exposed", where, s.Name)
			}

			for _, label := range labelsOf(s, path) {
				if !slices.Contains(append(has, "__name__", "namespace", "job"), label) {
					t.Errorf("%s asks for the label %s of %s, which has %s", where, label, s.Name, strings.Join(has, ", "))
				}
			}

			return nil
		})
	}

	for name, rule := range alertRules(t) {
		check(name, rule.Expr)
	}

	for _, panel := range dashboard(t).Panels {
		if len(panel.Targets) == 0 || panel.Description == "" {
			t.Errorf("panel %q has no queries, or no description", panel.Title)
		}

		for _, target := range panel.Targets {
			check(panel.Title, target.Expr)
		}
	}
}

// variables gives Grafana's variables the values that they have at first.
var variables = strings.NewReplacer("$__rate_interval", "5m", "$namespace", ".*", "$job", ".*", "$inbox", ".*")

func TestPanelsShowEachServiceByItself(t *testing.T) {
	t.Parallel()

	_, series := exposed(t)
	storage := promqltest.LoadedStorage(t, "load 1m\n"+
		ofService(`job="billing", namespace="shop"`, series)+
		ofService(`job="mailer", namespace="shop"`, series)+
		ofService(`job="billing", namespace="staging"`, series))
	query := rules.EngineQueryFunc(promqltest.NewTestEngine(t, false, 0, promqltest.DefaultMaxSamplesPerQuery), storage)

	for _, panel := range dashboard(t).Panels {
		for _, target := range panel.Targets {
			found, err := query(t.Context(), variables.Replace(target.Expr), time.Unix(600, 0))
			requireOK(t, err)

			services := make(map[string]int)
			for _, sample := range found {
				services[sample.Metric.Get("namespace")+" "+sample.Metric.Get("job")]++
			}

			if n := services["shop billing"]; n == 0 || services["shop mailer"] != n || services["staging billing"] != n || len(services) != 3 {
				t.Errorf("panel %q shows %v by %s", panel.Title, services, target.Expr)
			}

			for _, label := range regexp.MustCompile(`{{(\w+)}}`).FindAllStringSubmatch(target.LegendFormat, -1) {
				if len(found) > 0 && found[0].Metric.Get(label[1]) == "" {
					t.Errorf("panel %q names the label %s, which its series do not have", panel.Title, label[1])
				}
			}
		}
	}
}

// labelsOf returns the labels by which series are chosen and grouped.
func labelsOf(s *parser.VectorSelector, path []parser.Node) (names []string) {
	for _, m := range s.LabelMatchers {
		names = append(names, m.Name)
	}

	for _, above := range path {
		if a, ok := above.(*parser.AggregateExpr); ok && !a.Without {
			names = append(names, a.Grouping...)
		}
	}

	return names
}

type grafana struct {
	Panels []struct {
		Title, Description string
		Targets            []struct{ Expr, LegendFormat string }
	}
}

func dashboard(t *testing.T) (d grafana) {
	t.Helper()

	text, err := os.ReadFile("dashboard.json")
	requireOK(t, err)
	requireOK(t, json.Unmarshal(text, &d))

	return d
}

func requireOK(t *testing.T, err error) {
	t.Helper()

	if err != nil {
		t.Fatal(err)
	}
}

// failToPublish handles an event whose message waits to be published.
func failToPublish(t *testing.T, ib *inbox.Inbox) {
	t.Helper()

	closed := gochannel.NewGoChannel(gochannel.Config{}, nil)
	requireOK(t, closed.Close())

	publisher, err := ib.Publisher("events", closed)
	requireOK(t, err)

	_, err = ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, publisher.Publish("invoices", message.NewMessageWithContext(msg.Context(), "invoice", nil))
	})(message.NewMessage("e3", nil))
	if err == nil {
		t.Fatal("the message was published")
	}

	requireOK(t, publisher.Close()) // records the failure
}

// fail delivers an event that has only one attempt to a handler that fails.
func fail(t *testing.T, ib *inbox.Inbox, id string, handle func(context.Context) error) {
	t.Helper()

	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	sub, err := ib.Subscriber("billing", broker, inbox.WithMaxAttempts(1), inbox.WithStoreOnFailure())
	requireOK(t, err)

	delivered, err := sub.Subscribe(t.Context(), "orders")
	requireOK(t, err)

	go func() {
		failing := <-delivered
		_, _ = ib.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, handle(msg.Context()) })(failing)
		failing.Nack()
	}()

	requireOK(t, broker.Publish("orders", message.NewMessage(id, nil))) // returns when the message has been acked
	requireOK(t, sub.Close())
	requireOK(t, broker.Close())
}
