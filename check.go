package inbox

import (
	"context"
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/doctor"
)

// Finding is a setting or state that endangers the inbox's guarantees.
type Finding struct {
	// Name identifies the check, for example "fsync" or "retention". Names never change; docs/command-line.md lists them.
	Name string
	// Problem says what is wrong and what can happen.
	Problem string
	// Fix says how to remove the problem.
	Fix string
}

// Check reports risks to the inbox's guarantees: database settings that lose commits, missing privileges, row-level
// security that breaks backups, a missing retention or upkeep, stored messages that no process serves, an unknown
// driver, a restored outbox that no longer forwards messages, events on several shards, and changes of identity that
// [Inbox.Run] has noticed. It changes nothing.
//
// An error means that a check could not run, for example because the database is unreachable or read-only, or the
// tables are missing ([ErrNotMigrated]). The findings of the other checks may still be returned.
//
// Call Check once the router and [Inbox.Run] are running. It reads all stored messages that are due, and takes two seconds longer
// if some look unserved, so use [Inbox.Ready] for probes.
func (ib *Inbox) Check(ctx context.Context) ([]Finding, error) {
	found, err := doctor.Doctor{DB: ib.db, Diagnostics: ib.engine, Retention: ib.retention}.Check(ctx)
	if err == nil {
		var conflicts []doctor.Finding

		conflicts, err = ib.registry.Conflicts(ctx)
		found = append(found, conflicts...)
	}

	if err != nil {
		err = fmt.Errorf("inbox: checking %s: %w", ib.tables.Ledger, err)
	}

	var findings []Finding
	for _, f := range found {
		findings = append(findings, Finding(f))
	}

	return findings, err
}

// warnOfStalledOutbox logs the outbox findings of Check, because a stalled outbox causes no errors of its own.
func (ib *Inbox) warnOfStalledOutbox(ctx context.Context) {
	findings, err := doctor.Doctor{DB: ib.db, Diagnostics: ib.engine}.CheckOutbox(ctx)
	if err != nil { // the upkeep reports an unavailable database
		return
	}

	for _, f := range findings {
		ib.logger.Error("Inbox found an outbox whose messages are not forwarded; reset it as docs/outputs.md describes", errors.New(f.Problem), nil)
	}
}
