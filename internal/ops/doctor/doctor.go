// Package doctor looks for settings and states of a database that endanger the inbox's guarantees. It changes nothing.
package doctor

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/ops/schema"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Finding has the fields of inbox.Finding, which documents them.
type Finding = store.SchemaRisk

// Doctor checks one inbox.
type Doctor struct {
	DB          *store.DB
	Diagnostics store.Diagnostics
	Retention   time.Duration // of this process; other processes may have another
}

// Check runs all checks. If a check fails, it returns the error with the findings of the other checks.
func (d Doctor) Check(ctx context.Context) ([]Finding, error) {
	findings, err := d.checkAccess(ctx)
	if err != nil {
		return findings, err
	}

	var failure error

	for _, check := range []func(context.Context) ([]Finding, error){
		d.checkDurability, d.checkDriver, d.checkUpkeep, d.checkQueues, d.CheckOutbox, d.checkShardKeys,
	} {
		found, err := check(ctx)
		findings = append(findings, found...)

		if failure == nil && (!d.isForbidden(err) || !lacksPrivileges(findings)) {
			failure = err
		}
	}

	return findings, failure
}

const privileges = "privileges"

func lacksPrivileges(findings []Finding) bool {
	return slices.ContainsFunc(findings, func(f Finding) bool { return f.Name == privileges })
}

func (d Doctor) isForbidden(err error) bool { return d.DB.Engine.ClassifyError(err) == store.Forbidden }

// checkAccess reports missing privileges and row-level security. Any other reason why the tables are unusable is an error.
func (d Doctor) checkAccess(ctx context.Context) ([]Finding, error) {
	findings, err := schema.For(d.DB).Risks(ctx)
	if err == nil && !lacksPrivileges(findings) {
		err = schema.For(d.DB).Ready(ctx)
	}

	if d.DB.Engine.ClassifyError(err) == store.Misconfigured { // checkDurability names the setting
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
	all, err := store.Gather(ctx, d.DB, func(tx *store.Tx) ([]Finding, error) { return d.Diagnostics.DurabilityRisks(ctx, tx) })
	for _, finding := range all {
		if !slices.Contains(findings, finding) { // shards tend to have the same settings
			findings = append(findings, finding)
		}
	}

	return findings, err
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
