package cli

import (
	"fmt"

	"github.com/spf13/cobra"
)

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

			ib, err := a.connect(c.Context(), a.tableOptions(c, tables)...)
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
