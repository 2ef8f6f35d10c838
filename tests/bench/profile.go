package main

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/pprof"
	"strings"

	"github.com/google/pprof/profile"

	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// profiling records what a run spends its time on: processor time and allocations of this program, and the server's
// statements.
type profiling struct {
	path    string  // without the files' endings
	db      *sql.DB // nil if the server does not count its statements
	cpu     *os.File
	allocs0 *profile.Profile
}

// collectStatements makes the server count its statements. It has to restart the server.
func collectStatements(ctx context.Context, server servers.Server, db *sql.DB) error {
	if _, err := db.ExecContext(ctx, `ALTER SYSTEM SET shared_preload_libraries = 'pg_stat_statements'`); err != nil {
		return err
	}

	if err := server.Stop(ctx); err != nil {
		return err
	}

	if err := server.Start(ctx); err != nil {
		return err
	}

	_, err := db.ExecContext(ctx, `CREATE EXTENSION pg_stat_statements`)

	return err
}

var notInFileNames = regexp.MustCompile(`[^a-z0-9]+`)

func newProfiling(dir string, db *sql.DB, names ...string) *profiling {
	name := notInFileNames.ReplaceAllString(strings.ToLower(strings.Join(names, " ")), "-")

	return &profiling{path: filepath.Join(dir, name), db: db}
}

func (p *profiling) start(ctx context.Context) (err error) {
	if p.db != nil {
		if _, err = p.db.ExecContext(ctx, `SELECT pg_stat_statements_reset()`); err != nil {
			return err
		}
	}

	if p.allocs0, err = allocations(); err != nil {
		return err
	}

	if p.cpu, err = os.Create(p.path + ".cpu"); err != nil {
		return err
	}

	return pprof.StartCPUProfile(p.cpu)
}

func (p *profiling) stop(ctx context.Context) error {
	pprof.StopCPUProfile()

	if err := p.cpu.Close(); err != nil {
		return err
	}

	if p.db != nil {
		if err := p.writeStatements(ctx); err != nil {
			return err
		}
	}

	allocs, err := allocations()
	if err != nil {
		return err
	}

	p.allocs0.Scale(-1)

	allocs, err = profile.Merge([]*profile.Profile{allocs, p.allocs0})
	if err != nil {
		return err
	}

	file, err := os.Create(p.path + ".allocs")
	if err != nil {
		return err
	}

	return firstOf(allocs.Write(file), file.Close())
}

// allocations returns all allocations since the program has started.
func allocations() (*profile.Profile, error) {
	runtime.GC() // otherwise the profile does not contain the latest allocations

	var b bytes.Buffer
	if err := pprof.Lookup("allocs").WriteTo(&b, 0); err != nil {
		return nil, err
	}

	return profile.Parse(&b)
}

func (p *profiling) writeStatements(ctx context.Context) error {
	rows, err := p.db.QueryContext(ctx, `SELECT total_exec_time, calls, 1000 * mean_exec_time, wal_bytes, regexp_replace(query, '\s+', ' ', 'g')
		FROM pg_stat_statements WHERE query NOT LIKE '%pg_stat_statements%' ORDER BY total_exec_time DESC LIMIT 20`)
	if err != nil {
		return err
	}
	defer rows.Close()

	var b strings.Builder

	fmt.Fprintf(&b, "%10s %9s %9s %12s  statement\n", "total ms", "calls", "µs each", "WAL bytes")

	for rows.Next() {
		var (
			total, each float64
			calls, wal  int64
			query       string
		)

		if err := rows.Scan(&total, &calls, &each, &wal, &query); err != nil {
			return err
		}

		fmt.Fprintf(&b, "%10.1f %9d %9.1f %12d  %s\n", total, calls, each, wal, query)
	}

	return firstOf(rows.Err(), os.WriteFile(p.path+".sql", []byte(b.String()), 0o644))
}
