package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

func (a *app) doctor() *cobra.Command {
	var ignored []string

	c := &cobra.Command{
		Use:   "doctor",
		Short: "Report what endangers the guarantees, and how to fix it",
		Long: `Report what endangers the guarantees, and how to fix it: settings that lose
commits, missing privileges, row-level security that breaks backups, a stopped
or failing upkeep, stored messages that no process serves, and consumers that
are not working.

Use the service's DSN: the command checks the settings of the connected role,
and would advise granting write privileges even to a read-only role.
The command changes nothing. Its exit code is 1 if it finds a problem. Hints on
a missing retention, on performance and on an outbox's order go to the standard
error, and do not change the exit code.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			a.waits.isCheck.Store(true)

			ib, err := a.connect(c.Context())
			if err != nil {
				return err
			}

			// Scripts may treat every line of the standard output as a problem.
			ctx := bridge.WithHints(c.Context(), func(name, text string) {
				if !slices.Contains(ignored, name) {
					_, _ = fmt.Fprintf(a.err, "Hint (%s): %s\n", name, bridge.EscapeLines(text))
				}
			})

			findings, failure := a.diagnose(ctx, ib)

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
	c.Flags().StringSliceVar(&ignored, "ignore", nil, "leave out the findings and hints with these `names`")

	return c
}

// diagnose returns the findings of Inbox.Check, followed by the findings about the consumers' health. If a step fails,
// it returns the findings so far together with the error.
func (a *app) diagnose(ctx context.Context, ib *inbox.Inbox) ([]inbox.Finding, error) {
	findings, checkErr := ib.Check(ctx)

	// A database role that lacks privileges may be unable to read the version of the tables. So check the version, and
	// then the consumers' health, only if no privilege is missing.
	if slices.ContainsFunc(findings, func(f inbox.Finding) bool { return f.Name == "privileges" }) {
		return findings, checkErr
	}

	if err := checkMigrated(ctx, ib, a.flags.table); err != nil {
		return findings, err
	}

	if checkErr != nil {
		return findings, checkErr
	}

	health, err := ib.Health(ctx, defaultTolerance)

	return append(findings, healthFindings(health)...), err
}

// finding is the JSON form of a finding. Fields are never removed or renamed.
type finding struct {
	Name    string `json:"name"`
	Problem string `json:"problem"`
	Fix     string `json:"fix"`
}

// healthFindings returns a finding of inbox doctor for each consumer that raises an alarm, unless a backlog is the
// cause. Inbox.Check does not report these findings, because a service calls Check when it starts, before its own
// heartbeat has reported its consumers.
func healthFindings(h inbox.Health) (findings []inbox.Finding) {
	for _, c := range h.Consumers {
		fix := "see https://github.com/watermill-inbox/inbox/blob/main/docs/troubleshooting.md#is-a-consumer-working"
		if c.State == inbox.HealthDown {
			fix = fmt.Sprintf("start its service; if that is off on purpose, run inbox mark %[1]s retired, "+
				"or inbox mark %[1]s scales-to-zero", bridge.ShellArgument(c.Consumer))
		}

		// A backlog endangers no guarantee, so it is no finding. A paused consumer with a backlog has the state
		// HealthPaused instead of HealthBehind. Inbox.Check has its own findings for due messages that are paused, or
		// that no process serves.
		isBacklog := c.State == inbox.HealthBehind || c.State == inbox.HealthPaused
		if c.Alarm && !isBacklog {
			findings = append(findings, inbox.Finding{Name: "consumer", Problem: describeProblem(c), Fix: fix})
		}
	}

	return findings
}
