// Package store is what the inbox asks of a database: operations with Go types, which each database implements in a
// folder of its own, with its SQL beside the arguments and the scanning. What they have in common is here: transactions,
// prepared statements, repeating after conflicts, and waiting while the database is away.
package store

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Engine is a database. An implementation has no state. Its statements name the tables of an inbox as {ledger}, {outputs},
// {payloads} and so on, see [Tables.Fill]. Unless said otherwise, operations work in a transaction that the caller ends.
// All times are on the database's clock. The packages queue, operator and schema declare the rest of an engine.
type Engine interface {
	Dialect
	Ledger
	ConsumerStatements
	Upkeep
	Diagnostics
}

// Dialect is the part of an [Engine] that deals with connections, transactions and errors.
type Dialect interface {
	// Name returns the engine's name in lower case, and DefaultSchema the schema of tables that are named without one.
	Name() string
	DefaultSchema() string
	// Fill replaces the names of tables, and the engine's own shorthands, in a statement.
	Fill(t Tables, statement string) string
	// Prepared returns the statements that run often.
	Prepared() []string
	// ClassifyError tells what an error means, by its code and never by its text.
	ClassifyError(err error) Meaning

	// Supports reports whether the engine's drivers accept an isolation level for handlers' transactions.
	Supports(level sql.IsolationLevel) bool
	// OneWriter reports whether the database has one writer at a time, so that writing transactions should queue up before
	// they begin.
	OneWriter() bool
	// DescribeDriver describes the driver that a connection belongs to.
	DescribeDriver(driverConn any) Driver
	// CheckDriver looks for everything that the engine finds by reflection in a known driver's connection. It returns which
	// guarantees are weaker with the linked version, or "".
	CheckDriver(driverConn any) (weakness string)
	// LacksCode reports whether err, without unwrapping, is a known driver's error from the server whose code cannot be read.
	LacksCode(err error) bool
	// Interrupter returns what ends a running statement when another goroutine closes it, or nil if the driver has nothing like that.
	Interrupter(driverConn any) io.Closer
	// SetUpTx prepares a transaction that has just begun. limits is nil for one of handlers.
	SetUpTx(ctx context.Context, tx *Tx, limits *Limits) error
	// Unlimit lifts the role's limits for how long a statement or a transaction may take, until the transaction ends.
	Unlimit(ctx context.Context, tx *Tx) error
}

// Limits are those of the inbox's own transactions.
type Limits struct {
	Writes   bool     // it will write, which some engines must know from the beginning
	ShardKey ShardKey // makes it a routed transaction

	// These are for the upkeep. If both are zero, the role's settings apply; otherwise zero is no limit.
	Lock      time.Duration // for waiting for a lock
	Statement time.Duration
}

// Meaning is what an error of the database means for the inbox.
type Meaning uint8

// The meanings of errors.
const (
	Other         Meaning = iota
	Conflict              // a serialization failure, a deadlock or a busy database: the transaction may succeed when it is repeated
	Locked                // the statement gave up waiting for a lock
	Canceled              // the statement took too long
	Outage                // the server failed for reasons that have nothing to do with the statement
	Missing               // a table or a column does not exist
	Forbidden             // the role lacks a privilege
	Rerouted              // the row belongs to a partition that was made while the statement was waiting
	DiskFull              // the server has no space left
	Unprepared            // the connection has other prepared statements than the driver believes
	Misconfigured         // a setting that [Diagnostics] reports makes the server refuse the statement
)

// IsStandard reports whether a level is one of the SQL standard, or the database's default.
func IsStandard(level sql.IsolationLevel) bool {
	switch level {
	case sql.LevelDefault, sql.LevelReadUncommitted, sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable:
		return true
	default:
		return false
	}
}

// Errors that the root package exports.
var (
	ErrInFlight    = errors.New("event is in flight elsewhere")
	ErrNotMigrated = errors.New("inbox tables are missing or outdated: call Inbox.Migrate, or apply the SQL that inbox.Schema returns")
	ErrLeaseLost   = errors.New("lease on the stored message was lost")
)

// Time is a time on the database's clock, in microseconds since 1970.
type Time int64

// Never is later than all other times.
const Never Time = 253_402_300_799_000_000 // the end of the year 9999

// Time returns t as a Go time, and the zero time for 0.
func (t Time) Time() time.Time {
	if t == 0 {
		return time.Time{}
	}

	return time.UnixMicro(int64(t)).UTC()
}

// Scan implements sql.Scanner. NULL is 0.
func (t *Time) Scan(src any) error {
	var n sql.NullInt64

	err := n.Scan(src)
	*t = Time(n.Int64)

	return err
}

// SchemaError is an ErrNotMigrated with specific advice.
type SchemaError string

func (e SchemaError) Error() string { return string(e) }

// Unwrap returns [ErrNotMigrated].
func (SchemaError) Unwrap() error { return ErrNotMigrated }

// ParseIsolation returns the isolation level that a server calls name, such as "read committed" or "READ-COMMITTED".
func ParseIsolation(name string) (sql.IsolationLevel, error) {
	for level := sql.LevelReadUncommitted; level <= sql.LevelSerializable; level++ {
		if strings.EqualFold(level.String(), strings.ReplaceAll(name, "-", " ")) {
			return level, nil
		}
	}

	return sql.LevelDefault, fmt.Errorf("unknown isolation level %q", name)
}

// CommitDetector is a dialect whose server lets a handler commit the event's transaction, and with it the claim.
type CommitDetector interface {
	// EnsureStamp sets the Stamp of a transaction whose handler is about to send a statement that may commit.
	EnsureStamp(ctx context.Context, tx *Tx) error
	// MayHaveEnded reports, without a round trip, whether statements that the inbox has not seen may have ended a transaction.
	MayHaveEnded(tx *Tx) bool
	// IsClaimedBy reports whether the transaction with a stamp has committed an event's claim. Any transaction matches "".
	IsClaimedBy(ctx context.Context, tx *Tx, stamp string, key identity.Key) (bool, error)
}

// Diagnostics are the queries of the doctor. They change nothing.
type Diagnostics interface {
	// DurabilityRisks returns the settings with which a crash or a rollback breaks a guarantee. A risk is named after its setting.
	DurabilityRisks(ctx context.Context, tx *Tx) ([]SchemaRisk, error)
	// OverdueMessages returns the first message of each queue in which no lease is running, if it has been due for longer than age.
	OverdueMessages(ctx context.Context, tx *Tx, age time.Duration) ([]identity.Key, error)
}

// OutboxDiagnostics is implemented by engines on which a restored outbox can stop working.
type OutboxDiagnostics interface {
	// OutboxRisks returns a risk if watermill-sql's subscriber would skip messages.
	OutboxRisks(ctx context.Context, tx *Tx) ([]SchemaRisk, error)
}

// RiskQuery detects a risk.
type RiskQuery struct {
	Name    string
	Query   string // returns a text for each offending value or table
	Problem string // its %s stands for these texts
	Fix     string
}

// FindRisks returns a risk for each query that returns rows.
func FindRisks(ctx context.Context, tx *Tx, queries []RiskQuery) (risks []SchemaRisk, err error) {
	for _, q := range queries {
		found, err := Rows(ctx, tx, ScanValue[string], q.Query)
		if err != nil {
			return nil, fmt.Errorf("checking %s: %w", q.Name, err)
		}

		if len(found) > 0 {
			risks = append(risks, SchemaRisk{Name: q.Name, Problem: fmt.Sprintf(q.Problem, identity.Printable(strings.Join(found, ", "))), Fix: q.Fix})
		}
	}

	return risks, nil
}

// SchemaRisk is a dangerous setting of the tables.
type SchemaRisk struct {
	Name, Problem, Fix string
}
