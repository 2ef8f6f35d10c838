package cli

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/go-sql-driver/mysql"

	"github.com/watermill-inbox/inbox"
)

var errNoMessages = errors.New("the command line handles no messages")

// shardKeyOptions has an option for each type of shard key. The command line handles no messages, so the functions only
// tell the inbox the key's type.
var shardKeyOptions = map[string]inbox.Option{
	"integer": inbox.WithShardKey(func(*message.Message) (int64, error) { return 0, errNoMessages }),
	"text":    inbox.WithShardKey(func(*message.Message) (string, error) { return "", errNoMessages }),
}

// vschemaOf returns the part of a keyspace's VSchema that shards an inbox.
func vschemaOf(table, vindex string) string {
	type object = map[string]any

	unqualified := table[strings.Index(table, ".")+1:]
	tables := make(object)
	for _, suffix := range []string{"", "_outputs", "_payloads", "_steps", "_upkeep", "_migrations"} {
		tables[unqualified+suffix] = object{"column_vindexes": []object{{"column": "shard_key", "name": vindex}}}
	}

	vschema := object{"sharded": true, "vindexes": object{vindex: object{"type": vindex}}, "tables": tables}
	text, _ := json.MarshalIndent(vschema, "", "  ") // cannot fail

	return string(text)
}

// adaptToServer completes a MySQL configuration, and returns the options that the existing tables need.
func adaptToServer(ctx context.Context, c *mysql.Config, table string) ([]inbox.Option, error) {
	db, err := sql.Open("mysql", c.FormatDSN())
	if err != nil {
		return nil, err
	}
	defer db.Close()

	if err := db.PingContext(ctx); err != nil {
		return nil, err
	}

	// ANSI_QUOTES lets users quote names in the same way on all databases. Vitess, which is recognised by its variable
	// transaction_mode, refuses that mode.
	isVitess := db.QueryRowContext(ctx, "SELECT @@transaction_mode").Scan(new(string)) == nil
	if !isVitess {
		if err := c.Apply(mysql.AddParam("sql_mode", "CONCAT(@@sql_mode, ',ANSI_QUOTES')")); err != nil {
			return nil, err
		}
	}

	if option := shardKeyOptions[findShardKeyType(ctx, db, table)]; option != nil {
		return []inbox.Option{option}, nil
	}

	return nil, nil
}

// findShardKeyType returns the type of the table's shard key, "integer" or "text". It returns "" if the table has no
// shard key or cannot be read; the inbox reports an unreadable table later.
func findShardKeyType(ctx context.Context, db *sql.DB, table string) string {
	name := strings.NewReplacer("`", "``", ".", "`.`").Replace(table)

	// The condition makes Vitess ask only one shard.
	rows, err := db.QueryContext(ctx, "SELECT shard_key FROM `"+name+"` WHERE shard_key = '0' LIMIT 0")
	if err != nil {
		return ""
	}
	defer rows.Close()

	types, err := rows.ColumnTypes()
	switch {
	case err != nil || rows.Err() != nil:
		return ""
	case strings.HasSuffix(types[0].DatabaseTypeName(), "INT"):
		return "integer"
	default:
		return "text"
	}
}
