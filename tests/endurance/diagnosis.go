package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// diagnose describes the database and the services after a failed run, because the logs of a CI machine are gone with it.
// It ends the services.
func (w *world) diagnose(ctx context.Context) string {
	var lines []string

	for _, p := range w.processes {
		lines = append(lines, p.describe())
	}

	if w.cluster != nil {
		lines = append(lines, "standby: "+lastLine(w.cluster.standby.LogFile()), w.db.describeWaits(ctx))
	}

	for _, p := range w.processes { // last, because it ends their connections
		p.dumpGoroutines()
	}

	return strings.Join(lines, "\n")
}

func (s *serviceProcess) describe() string {
	silence := time.Since(time.Unix(s.reportedAt.Load(), 0)).Truncate(time.Second)

	return fmt.Sprintf("%s: its router was last seen %s ago; %s", filepath.Base(s.log), silence, lastLine(s.log))
}

// dumpGoroutines ends the process with the signal at which Go writes all stacks to the log.
func (s *serviceProcess) dumpGoroutines() {
	p := s.Process
	s.Process = nil

	limit := time.AfterFunc(10*time.Second, func() { p.End(syscall.SIGKILL) })
	defer limit.Stop()

	p.End(syscall.SIGQUIT)
}

// describeWaits counts PostgreSQL's connections by the event for which they wait.
func (db *database) describeWaits(ctx context.Context) (waits string) {
	err := db.QueryRowContext(ctx, `SELECT string_agg(waits, ', ') FROM (
		SELECT concat_ws(' ', count(*), state, wait_event) AS waits FROM pg_stat_activity
		WHERE state IS NOT NULL GROUP BY state, wait_event) AS w`).Scan(&waits)
	if err != nil {
		waits = err.Error()
	}

	return "connections: " + waits
}

func lastLine(file string) string {
	content, err := os.ReadFile(file)
	if err != nil {
		return err.Error()
	}

	text := strings.TrimSpace(string(content))

	return fmt.Sprintf("%.500s", text[strings.LastIndex(text, "\n")+1:])
}
