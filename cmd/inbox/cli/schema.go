package cli

import (
	"encoding/json"
	"strings"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

// schema builds a command with three kinds of output: migration files for --format, only the VSchema for --vschema, and
// otherwise the SQL. A VSchema is the configuration that tells Vitess how to shard tables. Its vindex is the function
// that maps a row's shard key to a shard.
func (a *app) schema() *cobra.Command {
	var (
		dialect, format, dir, vindex string
		onlyVSchema                  bool
		tables                       tableFlags
	)

	c := &cobra.Command{
		Use:   "schema",
		Short: "Print the SQL that creates the tables, or write files for a migration tool",
		Args:  cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			dialects := map[string]inbox.Dialect{
				"postgres": inbox.Postgres,
				"sqlite":   inbox.SQLite,
				"mysql":    inbox.MySQL,
			}
			d, ok := dialects[dialect]
			if !ok {
				return usage("--dialect %q: want postgres, mysql or sqlite", dialect)
			}

			sharded := tables.shardKey != nil
			if (onlyVSchema || c.Flags().Changed("vindex")) && (!sharded || format != "") {
				return usage("--vindex and --vschema need --shard-key, without --format")
			}

			if format != "" || dir != "" {
				versions, err := inbox.SchemaVersions(d, a.tableOptions(c, tables)...)
				if err != nil {
					return usageError{err}
				}

				return a.writeMigrationFiles(format, dir, versions)
			}

			ddl, err := inbox.Schema(d, a.tableOptions(c, tables)...)
			if err != nil {
				return usageError{err}
			}

			vschema := vschemaOf(a.flags.table, vindex)
			if onlyVSchema {
				ddl = vschema + "\n"
			} else if sharded {
				ddl = "-- First merge this into the keyspace's VSchema:\n-- " +
					strings.ReplaceAll(vschema, "\n", "\n-- ") + "\n\n" + ddl
			}

			return a.print(ddl)
		},
	}
	c.Flags().StringVar(&dialect, "dialect", "postgres", "postgres, mysql or sqlite")
	c.Flags().StringVar(&format, "format", "", "write one file per version for this `tool`: goose or golang-migrate")
	c.Flags().StringVar(&dir, "dir", "", "the `directory` for the files of --format")
	c.Flags().StringVar(&vindex, "vindex", "xxhash", "the `type` of the vindex that shards your own tables")
	c.Flags().BoolVar(&onlyVSchema, "vschema", false, "print only the VSchema, as JSON")
	tables.addTo(c)

	return c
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
