package cli

import (
	"cmp"
	"database/sql"
	"io"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"
)

// app is one run of the program. A method named after a command, such as show or purge, builds that cobra command.
type app struct {
	getenv   func(name string) string
	in       io.Reader
	out, err io.Writer
	waits    *waits
	flags    struct {
		dsn, dsnFile, table string
		json                bool

		// Only commands that change something have these flags.
		reason string
		yes    bool
	}

	started bool    // cobra has accepted the command line, so a plain error is a failure instead of wrong usage
	creates bool    // the command may create a file for SQLite
	db      *sql.DB // the database that the flags name; nil until connect is called

	secrets []string    // the DSNs and passwords that printError hides
	closers []io.Closer // the databases to close when the command has ended
}

// root returns the root command with its subcommands.
func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use:   "inbox",
		Short: "Inspect and maintain the inbox of a Watermill service",
		Long: `Inspect and maintain the inbox of a Watermill service: see unfinished events and
dead letters, and find out what happened to an event.

The database is taken from --dsn, --dsn-file or INBOX_DSN, in this order:
  postgres://user:password@host/shop   host=... password=...   sqlite:/path/shop.db
  mysql://user:password@host/shop      user:password@tcp(host)/shop
Other users of the machine can see --dsn in the process list.

Durations take the units w, d, h, m (minutes) and s, as in 1w or 1d12h.

` + waitsHelp + "\n\n" + exitHelp,
		Version:       version(),
		SilenceUsage:  true,
		SilenceErrors: true,
		PersistentPreRun: func(*cobra.Command, []string) {
			a.started = true
		},
	}

	flags := root.PersistentFlags()
	flags.StringVar(&a.flags.dsn, "dsn", "", "the database's DSN; visible in the process list, so prefer INBOX_DSN")
	flags.StringVar(&a.flags.dsnFile, "dsn-file", "", "a `file` that contains the DSN")
	flags.StringVar(&a.flags.table, "table", cmp.Or(a.getenv("INBOX_TABLE"), "inbox"),
		"the inbox's table, \"name\" or \"schema.name\"; also INBOX_TABLE")
	flags.BoolVar(&a.flags.json, "json", false, "print JSON, one object per line")

	root.AddCommand(
		a.schema(), a.migrate(), a.status(), a.stale(), a.dead(), a.givenUp(), a.unpublished(), a.search(), a.show(),
		a.retry(), a.requeue(), a.discard(), a.forget(), a.pause(), a.resume(), a.mark(),
		a.edit(), a.cancel(), a.erase(), a.purge(), a.partitions(), a.archive(), a.copy(), a.importIDs(), a.bench(),
		a.console(), a.doctor(),
	)
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages", ".FlagUsagesWrapped 80"))
	root.SetHelpCommand(&cobra.Command{
		Use:   "help [COMMAND]",
		Short: "Describe a command",
		RunE: func(_ *cobra.Command, args []string) error {
			c, rest, err := root.Find(args)
			if err != nil || len(rest) > 0 {
				return usage("there is no command %q", strings.Join(args, " "))
			}

			return c.Help()
		},
	})

	return root
}

// version returns the version of the module.
func version() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}

	return info.Main.Version
}

func (a *app) close() {
	for _, c := range a.closers {
		_ = c.Close() // the command has ended
	}
}
