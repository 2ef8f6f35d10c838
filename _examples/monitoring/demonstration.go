package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"
)

// patience is how long alerts may take to fire, and how long they may take to stop.
const patience = 3 * time.Minute

// step is the least real time between two scrapes.
const step = scrapeInterval / 4

// demonstrate causes all problems, waits until their alerts fire, resolves the problems, and waits until no alert
// fires.
func demonstrate(ctx context.Context, dsn string, stdout io.Writer) (asExpected bool, err error) {
	env, err := newEnvironment(ctx, dsn)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, env.close()) }()

	for _, p := range problems {
		if err := env.cause(ctx, p); err != nil {
			return false, fmt.Errorf("causing %s: %w", p.alert, err)
		}
	}

	dir, err := os.MkdirTemp("", "inbox-monitoring-")
	if err != nil {
		return false, err
	}
	defer os.RemoveAll(dir)

	server, err := startPrometheus(dir, env.targets())
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, server.stop()) }()

	w := &watch{server: server, out: stdout, began: server.now, fired: make(map[string]bool)}

	missing, err := w.until(ctx, w.missing)
	if err != nil {
		return false, err
	}

	for _, name := range missing {
		w.wrong("%s did not fire", name)
	}

	for _, p := range problems {
		fmt.Fprintf(stdout, "%s  resolved %-30s  %s\n", w.clock(), p.alert, p.remedy)

		if err := env.services[p.alert].resolve(ctx); err != nil {
			return false, fmt.Errorf("resolving %s: %w", p.alert, err)
		}
	}

	firing, err := w.until(ctx, w.look)
	if err != nil {
		return false, err
	}

	for _, name := range firing {
		w.wrong("%s still fires", name)
	}

	if !w.failed {
		fmt.Fprintln(stdout, w.clock(), " all silent")
	}

	return !w.failed, ctx.Err()
}

// watch prints which alerts fire.
type watch struct {
	server *server
	out    io.Writer
	began  time.Time
	fired  map[string]bool // by alert, for the service that has the problem
	failed bool
}

// look returns the names of the alerts that fire.
func (w *watch) look() (names []string) {
	for _, a := range w.server.firing() {
		names = append(names, a.name)

		switch {
		case a.inbox == healthy && !w.fired[healthy+a.name]:
			w.fired[healthy+a.name] = true
			w.wrong("%s fired for the healthy service", a.name)
		case a.inbox == a.name && !w.fired[a.name]:
			w.fired[a.name] = true
			fmt.Fprintf(w.out, "%s  firing   %-30s  %s\n", w.clock(), a.name, a.summary)
		}
	}

	return names
}

// missing returns the names of the alerts that have not fired yet.
func (w *watch) missing() (names []string) {
	w.look()

	for _, p := range problems {
		if !w.fired[p.alert] {
			names = append(names, p.alert)
		}
	}

	return names
}

// until calls look after each scrape until it returns no names. When patience is over, it returns the remaining names.
func (w *watch) until(ctx context.Context, look func() []string) (rest []string, err error) {
	tick := time.NewTicker(step)
	defer tick.Stop()

	for end := w.server.now.Add(patience); w.server.now.Before(end); {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-tick.C:
		}

		if err := w.server.advance(ctx); err != nil {
			return nil, err
		}

		if rest = look(); len(rest) == 0 {
			return nil, nil
		}
	}

	slices.Sort(rest)

	return slices.Compact(rest), nil
}

func (w *watch) clock() string { return fmt.Sprintf("%4.0f s", w.server.now.Sub(w.began).Seconds()) }

func (w *watch) wrong(format string, args ...any) {
	w.failed = true

	fmt.Fprintf(w.out, "%s  WRONG: "+format+"\n", append([]any{w.clock()}, args...)...)
}
