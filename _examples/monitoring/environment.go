package main

import (
	"context"
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

// environment is all services and what they share: a database and the registries of their metrics. There are two processes, each
// with a registry. The first one does the work, and the second one is only there to be without a database.
type environment struct {
	db       *database
	registry *prometheus.Registry
	second   *prometheus.Registry
	services map[string]*service
}

func newEnvironment(ctx context.Context, dsn string) (*environment, error) {
	db, err := newDatabase(ctx, dsn)
	if err != nil {
		return nil, err
	}

	env := &environment{db: db, registry: prometheus.NewRegistry(), second: prometheus.NewRegistry(), services: make(map[string]*service)}

	_, err = newService(ctx, env, problem{alert: healthy, cause: publishSteadily(func() event { return newEvent(0) })})
	if err != nil {
		return nil, errors.Join(err, env.close())
	}

	return env, nil
}

// targets returns the metrics of both processes, by instance.
func (env *environment) targets() map[string]prometheus.Gatherer {
	return map[string]prometheus.Gatherer{"first": env.registry, "second": env.second}
}

func (env *environment) cause(ctx context.Context, p problem) error {
	s, err := newService(ctx, env, p)
	if err != nil || p.cause == nil {
		return err
	}

	return p.cause(ctx, s)
}

func (env *environment) close() error {
	var errs []error

	for _, s := range env.services {
		errs = append(errs, s.close())
	}

	return errors.Join(append(errs, env.db.close())...)
}
