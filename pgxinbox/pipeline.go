package pgxinbox

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// pipeline is a handler's transaction on a [pipelinedConn]. It sends two batches:
//
//	BEGIN, the first statement, and its follower, which is a savepoint for the handler's own transaction
//	the queued statements, which store the outputs, and COMMIT
//
// After an error, the server skips the rest of a batch.
type pipeline struct {
	ctx   context.Context // of BeginTx
	owner *pipelinedConn
	conn  *pgx.Conn

	begin string // "" once the transaction has begun on the server

	leader, follower string // see SendAfter
	followed         bool

	queued      pgx.Batch
	queueFailed bool
}

var beginStatements = map[sql.IsolationLevel]string{
	sql.LevelDefault:         "begin",
	sql.LevelReadUncommitted: "begin isolation level read uncommitted",
	sql.LevelReadCommitted:   "begin isolation level read committed",
	sql.LevelRepeatableRead:  "begin isolation level repeatable read",
	sql.LevelSnapshot:        "begin isolation level repeatable read",
	sql.LevelSerializable:    "begin isolation level serializable",
}

// beginStatement returns "" for the options with which no event can be claimed.
func beginStatement(opts driver.TxOptions) string {
	if opts.ReadOnly {
		return ""
	}

	return beginStatements[sql.IsolationLevel(opts.Isolation)]
}

// SendAfter implements bridge.Pipeline.
func (p *pipeline) SendAfter(statement, follower string) {
	p.leader = statement
	p.follower = follower
	p.followed = false
}

// TakeFollowed implements bridge.Pipeline.
func (p *pipeline) TakeFollowed() bool {
	p.leader = ""

	return p.followed
}

// SendWithCommit implements bridge.Pipeline.
func (p *pipeline) SendWithCommit(statement string, args []any) { p.queued.Queue(statement, args...) }

// FailedBeforeCommit implements bridge.Pipeline.
func (p *pipeline) FailedBeforeCommit() bool { return p.queueFailed }

// accompanies reports whether another statement must travel with query. p may be nil.
func (p *pipeline) accompanies(query string) bool {
	return p != nil && (p.begin != "" || p.isLeader(query))
}

// isLeader allows for a wrapper that adds comments. A wrapper's own statement must not get the follower: a savepoint
// before the claim could undo the claim.
func (p *pipeline) isLeader(query string) bool {
	return p.leader != "" && strings.Contains(query, p.leader)
}

// exec sends a statement with BEGIN, with its follower, or with both.
func (p *pipeline) exec(ctx context.Context, query string, named []driver.NamedValue) (driver.Result, error) {
	if p.conn.IsClosed() {
		return nil, driver.ErrBadConn
	}

	args := make([]any, len(named))
	for i, arg := range named {
		args[i] = arg.Value
	}

	var (
		batch    pgx.Batch
		affected int64
	)

	if p.begin != "" {
		batch.Queue(p.begin)
	}

	batch.Queue(query, args...).Exec(func(tag pgconn.CommandTag) error {
		affected = tag.RowsAffected()

		return nil
	})

	if p.isLeader(query) {
		batch.Queue(p.follower)
		p.followed = true
	}

	err := p.conn.SendBatch(ctx, &batch).Close()
	if err == nil || p.isOpen() { // otherwise the batch could not be prepared, so BEGIN is still due
		p.begin = ""
	}

	return driver.RowsAffected(affected), err
}

func (p *pipeline) isOpen() bool { return p.conn.PgConn().TxStatus() != idle }

// sendBegin sends BEGIN alone, if it is still held back. p may be nil.
func (p *pipeline) sendBegin() error {
	if p == nil || p.begin == "" {
		return nil
	}

	begin := p.begin
	p.begin = ""

	return p.execOrClose(begin)
}

// execOrClose closes the connection after a failure, which leaves the transaction's state unknown.
func (p *pipeline) execOrClose(statement string) error {
	_, err := p.conn.Exec(p.ctx, statement)
	if err != nil {
		_ = p.conn.Close(p.ctx)
	}

	return err
}

func (p *pipeline) Commit() error {
	p.owner.tx = nil

	if err := p.sendBegin(); err != nil {
		return err
	}

	tag, err := p.sendCommit()

	switch {
	case err != nil && p.isOpen(): // the server has skipped COMMIT
		_ = p.Rollback()

		return err
	case err == nil && tag.String() == "ROLLBACK":
		return pgx.ErrTxCommitRollback
	default:
		return err
	}
}

func (p *pipeline) sendCommit() (pgconn.CommandTag, error) {
	statements := p.queued.Len()
	if statements == 0 {
		return p.conn.Exec(p.ctx, "commit")
	}

	batch := p.queued
	p.queued = pgx.Batch{} // the contexts of unpublished outputs can keep the pipeline in memory

	batch.Queue("commit")
	results := p.conn.SendBatch(p.ctx, &batch)

	for range statements {
		if _, err := results.Exec(); err != nil {
			p.queueFailed = true
			_ = results.Close() // returns the same error

			return pgconn.CommandTag{}, err
		}
	}

	tag, err := results.Exec()
	closeErr := results.Close()

	return tag, cmp.Or(err, closeErr)
}

func (p *pipeline) Rollback() error {
	p.owner.tx = nil

	if p.begin != "" { // the server knows nothing of the transaction
		return nil
	}

	return p.execOrClose("rollback")
}
