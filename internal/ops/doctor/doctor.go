// Package doctor looks for settings and states of a database that endanger the inbox's guarantees. It changes nothing.
package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Finding has the fields of inbox.Finding, which documents them.
type Finding = store.SchemaRisk

// Doctor checks one inbox.
type Doctor struct {
	DB          *store.DB
	Diagnostics store.Diagnostics
	Retention   time.Duration // this process's retention; other processes may differ
}

// Check runs all checks. If a check fails, it returns the error with the findings of the other checks.
func (d Doctor) Check(ctx context.Context) ([]Finding, error) {
	findings, err := d.checkAccess(ctx)
	if err != nil {
		return findings, err
	}

	var failure error

	// A role that lacks privileges may be an operator's role. Its grants then say nothing about the service's role.
	checkUpkeep := d.checkUpkeepAsService
	if lacksPrivileges(findings) {
		checkUpkeep = d.checkUpkeep
	}

	for _, check := range []func(context.Context) ([]Finding, error){
		d.checkDurability, d.checkDriver, checkUpkeep, d.checkQueues, d.CheckOutbox, d.checkShardKeys,
	} {
		found, err := check(ctx)
		findings = append(findings, found...)

		alreadyReported := d.isForbidden(err) && lacksPrivileges(findings)
		if failure == nil && !alreadyReported {
			failure = err
		}
	}

	return findings, failure
}

// privileges is the name of the finding about missing privileges. Package schema uses the same name.
const privileges = "privileges"

func lacksPrivileges(findings []Finding) bool {
	return slices.ContainsFunc(findings, func(f Finding) bool { return f.Name == privileges })
}

func (d Doctor) isForbidden(err error) bool { return d.DB.Engine.ClassifyError(err) == store.Forbidden }

// checkAccess reports missing privileges and row-level security. It leaves an unfit setting of the server to
// checkDurability, which names the setting. Any other reason why the tables are unusable is an error.
func (d Doctor) checkAccess(ctx context.Context) ([]Finding, error) {
	findings, err := schema.For(d.DB).Risks(ctx)
	if err == nil && !lacksPrivileges(findings) {
		err = schema.For(d.DB).Ready(ctx)
	}

	if d.DB.Engine.ClassifyError(err) == store.Misconfigured {
		return findings, nil
	}

	if d.isForbidden(err) {
		return append(findings, Finding{
			Name:    privileges,
			Problem: strings.ReplaceAll(err.Error(), "\n", "; "),
			Fix:     "grant this role the privileges to select, insert, update and delete on all tables of the inbox",
		}), nil
	}

	return findings, err
}

func (d Doctor) checkDurability(ctx context.Context) (findings []Finding, err error) {
	all, err := store.Gather(ctx, d.DB, func(tx *store.Tx) ([]Finding, error) {
		return findRisks(ctx, tx, d.Diagnostics.DurabilityQueries())
	})
	for _, finding := range all {
		if !slices.Contains(findings, finding) { // shards tend to have the same settings
			findings = append(findings, finding)
		}
	}

	return findings, err
}

// findRisks returns a finding for each query that returns rows.
func findRisks(ctx context.Context, tx *store.Tx, queries []store.RiskQuery) (risks []Finding, err error) {
	for _, q := range queries {
		found, err := store.Rows(ctx, tx, store.ScanValue[string], q.Query)
		if err != nil {
			return nil, fmt.Errorf("checking %s: %w", q.Name, err)
		}

		if len(found) > 0 {
			values := identity.Printable(strings.Join(found, ", "))
			risks = append(risks, Finding{Name: q.Name, Problem: fmt.Sprintf(q.Problem, values), Fix: q.Fix})
		}
	}

	return risks, nil
}

func (d Doctor) checkDriver(ctx context.Context) ([]Finding, error) {
	weakness, err := d.DB.CheckDriver(ctx)
	if err != nil || weakness == "" {
		return nil, err
	}

	return []Finding{{
		Name:    "driver",
		Problem: "the database driver or its version is unknown: " + weakness,
		Fix:     "use a driver from docs/supported.md, or give the wrapper's connection a method Unwrap() driver.Conn",
	}}, nil
}

// overdueAfter is how long a message may be due before it is reported. It leaves time for a restart.
const overdueAfter = 30 * time.Second

// checkQueues reports stored messages that no process serves. A worker with a backlog holds no lease between two
// messages, so a queue counts only if the same message is still first a moment later.
func (d Doctor) checkQueues(ctx context.Context) (findings []Finding, err error) {
	suspects, _, err := d.findOverdue(ctx)
	if err != nil || len(suspects) == 0 {
		return nil, err
	}

	store.Sleep(ctx, 2*d.DB.Timing.Poll) // every worker has polled by then

	overdue, paused, err := d.findOverdue(ctx)
	if err != nil {
		return nil, err
	}

	overdue = slices.DeleteFunc(overdue, func(key identity.Key) bool { return !slices.Contains(suspects, key) })

	// The findings name the topic, which only the stored message has.
	entries, err := operator.For(d.DB).Summarize(ctx, overdue)
	for _, e := range entries {
		findings = append(findings, describeOverdue(e, paused))
	}

	slices.SortFunc(findings, func(a, b Finding) int { return cmp.Compare(a.Problem, b.Problem) })

	return findings, err
}

func (d Doctor) findOverdue(ctx context.Context) (overdue []identity.Key, paused []string, err error) {
	overdue, err = store.Gather(ctx, d.DB, func(tx *store.Tx) ([]identity.Key, error) {
		return d.Diagnostics.OverdueMessages(ctx, tx, overdueAfter)
	})
	if err != nil {
		return nil, nil, err
	}

	paused, err = store.Query(ctx, d.DB, func(tx *store.Tx) ([]string, error) {
		return operator.For(d.DB).Paused(ctx, tx)
	})

	return overdue, paused, err
}

func describeOverdue(first operator.Entry, paused []string) Finding {
	consumer := identity.Printable(first.Event.Consumer)
	topic := identity.Printable(first.Topic)

	if slices.Contains(paused, consumer) { // Pause accepts only names that Printable leaves unchanged
		return Finding{
			Name:    "paused",
			Problem: fmt.Sprintf("consumer %q is paused while stored messages of topic %q are due", consumer, topic),
			Fix:     "end the pause with `inbox resume` or Inbox.Resume",
		}
	}

	return Finding{
		Name: "unserved-messages",
		Problem: fmt.Sprintf("no process handles the stored messages of consumer %q and topic %q; "+
			"the next message was received at %s",
			consumer, topic, first.ReceivedAt.Format(time.RFC3339)),
		Fix: "run a handler with this name and topic on the inbox's subscriber; " +
			"after a rename, keep the old handler until its messages are done",
	}
}

const (
	// upkeepSilence is how long a running upkeep may record nothing. Every upkeep looks for stale events about once a
	// minute, and records that pass.
	upkeepSilence = 10 * time.Minute
	// purgeSilence is how long ago a process with a retention may have purged. It purges twenty times per retention, so
	// this covers retentions of up to three years.
	purgeSilence = 90 * 24 * time.Hour
)

// errProbed makes the transaction of a successful probe roll back.
var errProbed = errors.New("the probe has succeeded")

// checkUpkeepAsService runs checkUpkeep, assuming that the service uses the current role. If that role may not take the
// upkeep's lease, it adds the missing grant to each finding's fix.
func (d Doctor) checkUpkeepAsService(ctx context.Context) ([]Finding, error) {
	findings, err := d.checkUpkeep(ctx)
	if err != nil || len(findings) == 0 {
		return findings, err
	}

	probed := d.probeLease(ctx)
	if !d.isForbidden(probed) {
		return findings, nil
	}

	table := d.DB.Tables.Side("upkeep")
	grant := fmt.Sprintf("if the service uses this role, grant it the privilege to update %s, "+
		"which Inbox.Plugin and Inbox.Run need; otherwise ", table)

	for i := range findings {
		findings[i].Fix = grant + findings[i].Fix
	}

	return findings, nil
}

// probeLease takes a lease that nobody else uses, and rolls back.
func (d Doctor) probeLease(ctx context.Context) error {
	return d.DB.Within(ctx, store.Limits{Lock: time.Second}, func(tx *store.Tx) error {
		if _, err := d.DB.Upkeep.Lead(ctx, tx, "probe", identity.Key{}, 0); err != nil {
			return err
		}

		return errProbed
	})
}

func (d Doctor) checkUpkeep(ctx context.Context) ([]Finding, error) {
	return store.Query(ctx, d.DB, func(tx *store.Tx) ([]Finding, error) {
		now, err := d.DB.Upkeep.Clock(ctx, tx)
		if err != nil {
			return nil, err
		}

		duties, err := d.DB.Upkeep.Duties(ctx, tx)
		if err != nil {
			return nil, err
		}

		return judgeUpkeep(duties, now.Time(), d.Retention > 0), nil
	})
}

// judgeUpkeep reports failing duties, a missing retention and a stopped upkeep. It relies on the passes recorded in the
// database, because the upkeep may run in another process with other options. hasRetention says that this process has a
// retention; a recorded purge shows that another process has a retention.
func judgeUpkeep(duties []store.Duty, now time.Time, hasRetention bool) (findings []Finding) {
	running := false

	for _, duty := range duties {
		silence := now.Sub(max(duty.Succeeded, duty.Failed).Time())
		running = running || silence < upkeepSilence
		hasRetention = hasRetention || (duty.Name == "purge" && silence < purgeSilence)

		// A failing duty is retried within upkeepSilence, so an older failure belongs to a duty that no longer runs.
		if duty.Failed > duty.Succeeded && silence < upkeepSilence {
			findings = append(findings, Finding{
				Name:    "upkeep",
				Problem: fmt.Sprintf("the upkeep's duty %q fails: %s", duty.Name, duty.Err),
				Fix:     "remove the cause of the error; the duty is retried automatically",
			})
		}
	}

	switch {
	case !hasRetention:
		findings = append(findings, Finding{
			Name:    "retention",
			Problem: "no process applies a retention, so the tables grow without limit",
			Fix: "set WithRetention to longer than any redelivery can take, and add ib.Plugin to every router, " +
				"or start `go ib.Run(ctx)`",
		})
	case !running:
		findings = append(findings, Finding{
			Name: "upkeep",
			Problem: fmt.Sprintf("no process has run the upkeep in the last %.0f minutes, "+
				"so the retention deletes nothing", upkeepSilence.Minutes()),
			Fix: "add ib.Plugin to every router, or start `go ib.Run(ctx)`",
		})
	}

	return findings
}

// CheckOutbox reports outbox tables whose messages are no longer forwarded.
func (d Doctor) CheckOutbox(ctx context.Context) ([]Finding, error) {
	diagnostics, ok := d.Diagnostics.(store.OutboxDiagnostics)
	if !ok {
		return nil, nil
	}

	return store.Query(ctx, d.DB, func(tx *store.Tx) ([]Finding, error) { return diagnostics.OutboxRisks(ctx, tx) })
}

func (d Doctor) checkShardKeys(ctx context.Context) ([]Finding, error) {
	doubled, err := d.DB.FindOnSeveralShards(ctx)
	if len(doubled) == 0 {
		return nil, err
	}

	return []Finding{{
		Name: "shard-key",
		Problem: fmt.Sprintf("several shards have handled %d of the latest events, such as %s",
			len(doubled), doubled[0]),
		Fix: "check the effects of these events, and make WithShardKey return the same key for every delivery",
	}}, nil
}
