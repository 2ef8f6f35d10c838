package mysql

import (
	"context"
	"embed"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

//go:embed sharded/migrations/*.sql
var shardedFiles embed.FS

// Migrations returns the migrations of sharded tables, which have the same versions as the migrations of [Engine].
func (e Sharded) Migrations(t store.Tables, _ schema.Layout) ([]schema.Migration, error) {
	column := strings.NewReplacer("{shard_key_type}", "BIGINT", "{home_key}", "0")
	if e.TextKeys {
		column = strings.NewReplacer("{shard_key_type}", "VARBINARY(255)", "{home_key}", "'0'")
	}

	folder, err := fs.Sub(shardedFiles, "sharded")
	if err != nil {
		return nil, err
	}

	return schema.ReadMigrations(folder, func(text string) string {
		return e.Fill(t, catalogNames(t).Replace(column.Replace(text)))
	})
}

// ApplyStatement unpins the session, so that vtgate sends DDL to all shards.
func (e Sharded) ApplyStatement(ctx context.Context, tx *store.Tx, statement string) error {
	k := serverOf(tx).keyspace
	if k == nil {
		return e.Engine.ApplyStatement(ctx, tx, statement)
	}

	return withSetting(ctx, tx, k.unpin(), k.pin(tx.Shard), func() error {
		return e.Engine.ApplyStatement(ctx, tx, statement)
	})
}

// Columns returns a table's columns. It refuses tables that were created for another kind of shard key, or for none.
func (e Sharded) Columns(ctx context.Context, tx *store.Tx, table store.Table) ([]string, error) {
	columns, err := e.Engine.Columns(ctx, tx, table)
	if err != nil || len(columns) == 0 {
		return nil, err
	}

	if !slices.Contains(columns, "shard_key") {
		return nil, unsafeSetup(
			"the table %s was created without WithShardKey, and its events have no shard "+
				"keys: choose another name with WithTable",
			table)
	}

	return columns, e.checkKeyType(ctx, tx, table)
}

// checkKeyType fails if the column shard_key is an integer although the keys are strings, or the other way round.
func (e Sharded) checkKeyType(ctx context.Context, tx *store.Tx, table store.Table) error {
	rows, err := tx.SQL.QueryContext(ctx, e.Fill(tx.Tables, `SELECT shard_key FROM `+table.String()+` LIMIT 0`))
	if err != nil {
		return err
	}
	defer rows.Close()

	types, err := rows.ColumnTypes()
	err = errors.Join(err, rows.Err())
	if err != nil {
		return err
	}

	name := types[0].DatabaseTypeName()
	isInteger := strings.HasSuffix(name, "INT")
	wantsInteger := !e.TextKeys

	if name != "" && isInteger != wantsInteger {
		return unsafeSetup("the column shard_key of %s is a %s, but the function of WithShardKey returns %T",
			table, name, e.HomeKey())
	}

	return nil
}

// ProbeTable checks a table as [Engine.ProbeTable] does, and also checks the column shard_key.
func (e Sharded) ProbeTable(ctx context.Context, tx *store.Tx, shape schema.Shape) error {
	if _, err := e.Columns(ctx, tx, tx.Tables.Named(shape.Name)); err != nil {
		return err
	}

	return e.Engine.ProbeTable(ctx, tx, shape)
}
