package cli

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// finding is the JSON form of a finding. Fields are never removed or renamed.
type finding struct {
	Name    string `json:"name"`
	Problem string `json:"problem"`
	Fix     string `json:"fix"`
}

func (a *app) doctor() *cobra.Command {
	var ignored []string

	c := &cobra.Command{
		Use:   "doctor",
		Short: "Report what endangers the guarantees, and how to fix it",
		Long: `Report what endangers the guarantees, and how to fix it: settings that lose
commits, missing privileges, row-level security that breaks backups, a missing
retention or upkeep, stored messages that no process serves, and consumers that
are not working.

Use the service's DSN: the command checks the settings of the connected role,
and would advise granting write privileges even to a read-only role.
The command changes nothing. Its exit code is 1 if it finds a problem.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			ib, err := a.connect(c.Context())
			if err != nil {
				return err
			}

			findings, failure := ib.Check(c.Context())

			// A database role that lacks privileges may be unable to read the version of the tables. So check the
			// version, and then the consumers' health, only if no privilege is missing.
			if !slices.ContainsFunc(findings, func(f inbox.Finding) bool { return f.Name == "privileges" }) {
				if err := checkMigrated(c.Context(), ib, a.flags.table); err != nil {
					failure = err
				}

				if failure == nil {
					var health inbox.Health

					health, failure = ib.Health(c.Context(), defaultTolerance)
					findings = append(findings, healthFindings(health)...)
				}
			}

			findings = slices.DeleteFunc(findings, func(f inbox.Finding) bool {
				return slices.Contains(ignored, f.Name)
			})
			for _, f := range findings {
				text := bridge.EscapeLines(fmt.Sprintf("%s\n  Problem: %s\n  Fix:     %s\n", f.Name, f.Problem, f.Fix))
				if err := a.printResult(finding(f), text); err != nil {
					return err
				}
			}

			switch {
			case failure != nil:
				return failure
			case len(findings) > 0:
				return answerNo("problems found: %d", len(findings))
			case !a.flags.json:
				_, err = fmt.Fprintln(a.out, "No problems found.")
			}

			return err
		},
	}
	c.Flags().StringSliceVar(&ignored, "ignore", nil, "leave out the findings with these `names`")

	return c
}
