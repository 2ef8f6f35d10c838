package cli

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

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
				versions, err := inbox.SchemaVersions(d, a.options(c, tables)...)
				if err != nil {
					return usageError{err}
				}

				return a.writeMigrationFiles(format, dir, versions)
			}

			ddl, err := inbox.Schema(d, a.options(c, tables)...)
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

func (a *app) migrate() *cobra.Command {
	var (
		dryRun bool
		tables tableFlags
	)

	c := &cobra.Command{
		Use:   "migrate",
		Short: "Create the tables, or update them to this version",
		Long: `Create the tables, or update them to this version. Pass the flags that match
your service's options.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			a.creates = !dryRun

			ib, err := a.connect(c.Context(), a.options(c, tables)...)
			if err != nil {
				return err
			}

			m, err := ib.Migrations(c.Context())

			switch {
			case err != nil:
				return err
			case m.Applied > m.Known:
				return newerTablesError(m)
			case dryRun:
				return a.print(m.Pending)
			}

			if err := ib.Migrate(c.Context()); err != nil {
				return partlyDone{err}
			}

			text := fmt.Sprintf("the tables of %s have version %d now", a.flags.table, m.Known)
			if tables.period > 0 {
				text += ", and the inbox table is partitioned"
			}

			switch {
			case m.Pending == "":
				text = fmt.Sprintf("nothing to do: the tables of %s have version %d", a.flags.table, m.Known)
			case len(m.Others) > 0:
				text += "; other inboxes in this database: " + quoteFirstNames(m.Others)
			}

			_, err = fmt.Fprintln(a.err, text)

			return err
		},
	}
	c.Flags().BoolVar(&dryRun, "dry-run", false, "print the SQL without running it")
	tables.addTo(c)

	return c
}

// tableFlags has the flags that decide how the tables are created.
type tableFlags struct {
	period      time.Duration
	rowSecurity bool
	shardKey    inbox.Option // or nil
}

func (t *tableFlags) addTo(c *cobra.Command) {
	c.Flags().Var((*durationFlag)(&t.period), "partitioning", "partition the inbox table by this `period`, such as 24h")
	c.Flags().BoolVar(&t.rowSecurity, "row-level-security", false,
		"enable row-level security on the tables (PostgreSQL)")
	const shardKeyHelp = "give the tables a shard key of this `type`, for Vitess: integer or text"
	c.Flags().Func("shard-key", shardKeyHelp, func(name string) error {
		t.shardKey = shardKeyOptions[name]
		if t.shardKey == nil {
			return errors.New("want integer or text")
		}

		return nil
	})
}

func (a *app) options(c *cobra.Command, t tableFlags) []inbox.Option {
	opts := []inbox.Option{inbox.WithTable(a.flags.table)}
	if c.Flags().Changed("partitioning") {
		opts = append(opts, inbox.WithPartitioning(t.period))
	}

	if t.rowSecurity {
		opts = append(opts, inbox.WithRowLevelSecurity())
	}

	if t.shardKey != nil {
		opts = append(opts, t.shardKey)
	}

	return opts
}
