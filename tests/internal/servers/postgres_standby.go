package servers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// Synchronous returns the settings of a PostgreSQL server whose commits wait for a standby, see [Postgres.StartStandby].
func Synchronous() []string {
	return []string{"max_wal_senders=4", "wal_keep_size=256MB", "synchronous_standby_names=*", "wal_retrieve_retry_interval=200ms"}
}

// StartStandby starts a streaming standby below dir. The server must be running with the [Synchronous] settings.
func (p *Postgres) StartStandby(ctx context.Context, dir string) (*Postgres, error) {
	standby := NewPostgres(dir, slices.Concat(p.given, []string{"primary_conninfo=" + p.Addr()})...)

	return standby, p.startFromBackup(ctx, standby)
}

// startFromBackup replaces a standby's data with a backup of the server, and starts the standby.
func (p *Postgres) startFromBackup(ctx context.Context, standby *Postgres) error {
	data := standby.path("data")

	return standby.start(ctx, func(ctx context.Context) error {
		if err := os.RemoveAll(data); err != nil {
			return err
		}
		if err := standby.RunTool(ctx, "pg_basebackup", "-d", p.Addr(), "-D", data, "--checkpoint=fast", "--no-sync"); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(data, "standby.signal"), nil, 0o644); err != nil {
			return err
		}
		return standby.launch(ctx)
	})
}

// FailOver kills the server, destroys its data, and promotes a copy of the standby at the server's address. The standby then
// follows the new primary. Commits that had not reached the standby are lost.
func (p *Postgres) FailOver(ctx context.Context, standby *Postgres) error {
	if err := errors.Join(p.Kill(), standby.Kill(), os.RemoveAll(p.path("data"))); err != nil {
		return err
	}
	if output, err := exec.CommandContext(ctx, "cp", "-a", standby.path("data"), p.path("data")).CombinedOutput(); err != nil {
		return fmt.Errorf("copying the standby: %w: %s", err, output)
	}
	if err := p.Start(ctx); err != nil {
		return err
	}
	if err := p.RunTool(ctx, "pg_ctl", "promote", "-D", p.path("data")); err != nil {
		return err
	}
	// The standby's own data may end in a WAL record that was cut at a segment's end. PostgreSQL 15 then cannot follow the new
	// timeline: it waits or panics, and all commits wait for ever.
	return p.startFromBackup(ctx, standby)
}

// RunTool runs a program of the machine's PostgreSQL installation as the owner of the server's data.
func (p *Postgres) RunTool(ctx context.Context, name string, args ...string) error {
	bin, err := postgresBinDir()
	if err != nil {
		return err
	}
	owner, err := p.giveToPostgresUser()
	if err != nil {
		return err
	}
	return p.runTool(ctx, command{path: filepath.Join(bin, name), args: args, user: owner})
}
