package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/url"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/tsdb"
)

// scrapeInterval is the time between two scrapes on the server's clock.
const scrapeInterval = time.Second

// server has Prometheus's storage and rules, and a clock that advances only from one scrape to the next. On the machine's
// clock, a pause of three seconds would count as an outage of six minutes, and alerts would fire for the healthy service.
type server struct {
	db      *tsdb.DB
	groups  map[string]*rules.Group
	targets map[string]prometheus.Gatherer // by instance
	now     time.Time
	scraped map[string]labels.Labels // the series of the last scrape
}

// startPrometheus returns a server that keeps its data in dir.
func startPrometheus(dir string, targets map[string]prometheus.Gatherer) (s *server, err error) {
	s = &server{targets: targets, now: time.Now()}
	registry := prometheus.NewRegistry()

	if s.db, err = tsdb.Open(dir, promslog.NewNopLogger(), registry, tsdb.DefaultOptions(), nil); err != nil {
		return nil, err
	}

	queries := parser.NewParser(parser.Options{})
	complaints := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, Parser: queries})
	manager := rules.NewManager(&rules.ManagerOptions{
		ExternalURL: &url.URL{}, QueryFunc: rules.EngineQueryFunc(engine, s.db), NotifyFunc: func(context.Context, string, ...*rules.Alert) {},
		AppendableV2: s.db, Queryable: s.db, Logger: complaints, Registerer: registry, GroupLoader: acceleratedRules{queries}, Parser: queries,
	})

	var errs []error
	if s.groups, errs = manager.LoadGroups(scrapeInterval, labels.EmptyLabels(), "", nil, false, rulesFile); len(errs) > 0 {
		return nil, errors.Join(append(errs, s.stop())...)
	}

	return s, nil
}

func (s *server) stop() error { return s.db.Close() }

// advance moves the clock to the next scrape, scrapes all targets, and evaluates the rules.
func (s *server) advance(ctx context.Context) error {
	s.now = s.now.Add(scrapeInterval)

	samples, err := s.scrape()
	if err != nil {
		return err
	}

	if err := s.store(ctx, samples); err != nil {
		return fmt.Errorf("storing samples: %w", err)
	}

	for _, group := range s.groups {
		group.Eval(ctx, s.now)
	}

	return nil
}

func (s *server) scrape() (all model.Vector, err error) {
	for instance, target := range s.targets {
		families, err := target.Gather()
		if err != nil {
			return nil, fmt.Errorf("scraping %s: %w", instance, err)
		}

		samples, err := expfmt.ExtractSamples(&expfmt.DecodeOptions{}, families...)
		if err != nil {
			return nil, fmt.Errorf("scraping %s: %w", instance, err)
		}

		for _, sample := range samples {
			sample.Metric[model.JobLabel], sample.Metric[model.InstanceLabel] = "services", model.LabelValue(instance)
		}

		all = append(all, samples...)
	}

	return all, nil
}

// store stores the samples of a scrape. Like Prometheus's scraper, it marks the series that have disappeared as stale.
func (s *server) store(ctx context.Context, samples model.Vector) error {
	appender, gone := s.db.Appender(ctx), s.scraped
	s.scraped = make(map[string]labels.Labels)

	for _, sample := range samples {
		builder := labels.NewBuilder(labels.EmptyLabels())
		for name, text := range sample.Metric {
			builder.Set(string(name), string(text))
		}

		series := builder.Labels()
		if _, err := appender.Append(0, series, s.now.UnixMilli(), float64(sample.Value)); err != nil {
			return errors.Join(err, appender.Rollback())
		}

		key := series.String()
		s.scraped[key] = series
		delete(gone, key)
	}

	for _, series := range gone {
		if _, err := appender.Append(0, series, s.now.UnixMilli(), math.Float64frombits(value.StaleNaN)); err != nil {
			return errors.Join(err, appender.Rollback())
		}
	}

	return appender.Commit()
}

// alert is an alert that fires.
type alert struct {
	name, inbox, summary string
}

func (s *server) firing() (found []alert) {
	for _, group := range s.groups {
		for _, rule := range group.AlertingRules() {
			for _, a := range rule.ActiveAlerts() {
				if a.State == rules.StateFiring {
					found = append(found, alert{rule.Name(), a.Labels.Get("inbox"), a.Annotations.Get("summary")})
				}
			}
		}
	}

	return found
}
