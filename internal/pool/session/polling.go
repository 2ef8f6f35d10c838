package session

import (
	"fmt"
	"time"

	"github.com/watermill-inbox/inbox/internal/pool/sqltext"
)

// A handler may repeat a read until another transaction has committed a change. On a pool, that loop ends. At
// SERIALIZABLE it never does, because the first read has locked the rows that the other transaction wants to change.
// checkSnapshot shows each statement to pollDetector.note. If the handler seems to wait, the inbox repeats it at READ
// COMMITTED.

// A handler counts as waiting for another commit if it repeats a read at least pollingReads times, for at least
// pollingTime. A loop that also writes is more likely to be making progress, so it gets writingPollingTime. That is
// less than the 50 s for which InnoDB lets the other transaction wait.
const (
	pollingReads       = 5
	pollingTime        = time.Second
	writingPollingTime = 30 * time.Second
)

// maxReads limits the memory for a handler's reads.
const maxReads = 4096

// pollDetector finds a handler that waits for another commit. It never decides whether a statement is safe, so a wrong
// guess costs only a repeated transaction.
type pollDetector struct {
	began    time.Time     // when the transaction began, if the inbox has chosen its level
	patience time.Duration // is added to pollingTime and writingPollingTime, see Session.Patience

	reads  map[string]read // by text and arguments
	writes int             // counts the statements that may write or lock rows
}

// read describes the repetitions of one query with the same arguments.
type read struct {
	first   time.Time
	repeats int
	quiet   int // repeats since the last write
	writes  int // the value of pollDetector.writes at the last repeat
}

// note records a statement. It reports whether the statement repeats a read, and whether the handler seems to be
// waiting.
func (d *pollDetector) note(query *sqltext.Statement, args []any) (repeated, polling bool) {
	isUnlockedRead := query.ReadsTable && !query.LocksRows
	if !isUnlockedRead {
		if query.Access != sqltext.NoAccess {
			d.writes++
		}

		return false, false
	}

	if d.reads == nil || len(d.reads) >= maxReads {
		d.reads = make(map[string]read)
	}

	key := fmt.Sprintf("%s %v", query.Text, args)
	r, repeated := d.reads[key]

	switch {
	case !repeated:
		r.first = time.Now()
	case r.writes == d.writes:
		r.repeats++
		r.quiet++
	default:
		r.repeats++
		r.quiet = 0
	}

	r.writes = d.writes
	d.reads[key] = r
	waited := time.Since(r.first) - d.patience

	pollsWithoutWrites := r.quiet >= pollingReads && waited >= pollingTime
	pollsWithWrites := r.repeats >= pollingReads && waited >= writingPollingTime

	return repeated, pollsWithoutWrites || pollsWithWrites
}

// Patience returns how much longer the event's next transaction may repeat a read. It grows with each transaction at a
// level that the inbox has chosen, so that a handler which is only slow finishes after a few calls.
func (s *Session) Patience() time.Duration {
	if !s.adapted {
		return 0
	}

	return s.polling.patience + 2*time.Since(s.polling.began)
}
