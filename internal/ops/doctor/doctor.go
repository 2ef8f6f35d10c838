// Package doctor looks for settings and states of a database that endanger the inbox's guarantees. It changes nothing.
package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/identity"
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

	d.reportHints(ctx, findings)

	return slices.DeleteFunc(findings, isHint), failure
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
		Fix:     advice.UnknownDriver.Clause() + "; see " + advice.Link(advice.UnknownDriver.Name),
	}}, nil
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
