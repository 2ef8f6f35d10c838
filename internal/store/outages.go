package store

import (
	"context"
	"database/sql/driver"
	"errors"
	"slices"

	"github.com/watermill-inbox/inbox/internal/store/outage"
)

// trackOutages returns the tracker of db's outages.
func (db *DB) trackOutages() *outage.Tracker {
	return outage.New(tracked{db}, outage.Settings{
		Timing: &db.Timing, Logger: db.Settings.Logger, LogFields: db.logFields(), IsShard: db.isNamedShard(),
	})
}

// tracked implements [outage.Database]. Its method Probe is in probe.go.
type tracked struct{ db *DB }

func (t tracked) Examine(err error) outage.Symptoms {
	meaning := t.db.Engine.ClassifyError(err)

	return outage.Symptoms{
		ServerFailed: meaning == Outage,
		DiskFull:     meaning == DiskFull,
		Conflict:     meaning == Conflict,
		Locked:       meaning == Locked,
		Missing:      meaning == Missing,
		Forbidden:    meaning == Forbidden,

		OwnStatement:  errors.As(err, new(statementError)),
		OwnPrivilege:  errors.Is(err, errForbidden),
		NotMigrated:   errors.Is(err, ErrNotMigrated),
		NoTransaction: errors.Is(err, errNoTransaction),
		PoolClosed:    IsPoolClosed(err),
		InFlight:      errors.Is(err, ErrInFlight),
	}
}

func (t tracked) CheckTables(ctx context.Context) error { return t.db.Settings.CheckTables(ctx, t.db) }

func (t tracked) AwaitTables(ctx context.Context) (missing bool, err error) {
	err = t.db.AwaitMigration(ctx, t.CheckTables)

	return LacksTables(err), ContextErr(ctx, err)
}

func (t tracked) ShardOf(ctx context.Context, key driver.Value) (*outage.Tracker, error) {
	shard, err := t.db.ShardOf(ctx, key)
	if err != nil {
		return nil, err
	}

	return shard.Outages, nil
}

func (t tracked) AnyShard(matches func(*outage.Tracker) bool) bool {
	return slices.ContainsFunc(t.db.KnownShards(), func(shard *DB) bool { return matches(shard.Outages) })
}
