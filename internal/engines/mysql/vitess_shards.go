package mysql

import (
	"context"
	"fmt"
	"strings"

	"github.com/watermill-inbox/inbox/internal/store"
)

// ListShards returns the names of the keyspace's shards, or one shard without a name if the server is not Vitess.
func (Sharded) ListShards(ctx context.Context, conn store.Connection) (names []string, err error) {
	k, err := checkedKeyspace(ctx, conn, shardedTables)
	if k == nil {
		return []string{""}, err
	}

	rows, err := queryTexts(ctx, conn, `SHOW VITESS_SHARDS`)
	for _, row := range rows {
		if name, ok := strings.CutPrefix(row[0], k.name+"/"); ok {
			names = append(names, name)
		}
	}

	if err == nil && len(names) == 0 {
		err = fmt.Errorf("the keyspace %q has no shards", k.name)
	}

	return names, err
}

// LocateKeys returns the name of each key's shard. It queries the vindex, see
// https://vitess.io/docs/reference/features/vindexes/#query-vindex-functions.
func (Sharded) LocateKeys(ctx context.Context, conn store.Connection, keys []store.ShardKey) ([]string, error) {
	k, err := checkedKeyspace(ctx, conn, shardedTables)
	if k == nil {
		return make([]string, len(keys)), err
	}

	args := make([]any, len(keys))
	for i, key := range keys {
		args[i] = key
	}

	rows, err := queryTexts(ctx, conn,
		`SELECT id, shard FROM `+quote(k.vindex)+` WHERE id IN (?`+strings.Repeat(", ?", len(keys)-1)+`)`,
		args...)
	if err != nil {
		return nil, err
	}

	shards := make(map[string]string)
	for _, row := range rows {
		shards[row[0]] = row[1]
	}

	names := make([]string, len(keys))
	for i, key := range keys {
		names[i] = shards[fmt.Sprint(key)]
		if names[i] == "" {
			return nil, unsafeSetup("the vindex %q maps a shard key of type %T to no shard", k.vindex, key)
		}
	}

	return names, nil
}
