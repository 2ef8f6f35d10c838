package worker

import (
	"errors"
	"fmt"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store/queue"
)

// A crash ends the attempts of all running messages, and nothing tells which message caused it. So a message becomes a
// suspect when its lease expires repeatedly, and suspects run alone (see quarantine.go). Only a message whose lease
// expired while it ran alone becomes a dead letter for that.
//
// All processes read this state from the message's last error. A fetch that takes over an expired lease puts
// queue.LeaseExpired before that text, unless the lease expired during an outage. To "mark" a suspect is to write
// errSuspect as its last error, which happens before the suspect runs alone. For a message that crashes each process:
//
//	after            the last error is                 so the message
//	one crash        "lease expired; "                 runs beside others again, unless that is its last attempt
//	two crashes      "lease expired; lease expired; "  is a suspect, and is marked
//	the marking      errSuspect                        runs alone
//	a further crash  "lease expired; " and errSuspect  runs alone again, or becomes a dead letter if out of attempts

// suspectAfter is the number of expired leases in a row that makes a suspect. A single crash usually has other causes,
// and must not slow the consumer down.
const suspectAfter = 2

// errSuspect is the last error of a suspect. Its text is stored data: do not change it.
var errSuspect = errors.New("inbox: suspected of crashing its process, so it runs alone")

// judgeAttempt reports whether a leased message is a suspect, or returns why it gets no further attempt. A message
// whose last allowed attempt died beside other messages gets an extra attempt. l.Attempts includes the attempt that is
// about to begin.
func judgeAttempt(l queue.Leased, maxAttempts int) (suspect bool, exhausted error) {
	r := parseCrashRecord(l.LastError)
	crashedAlone := r.marked && r.expiries > 0
	crashedNearLimit := r.expiries > 0 && l.Attempts >= maxAttempts

	switch {
	case l.Processed: // only its outputs remain to be published
		return false, nil
	case crashedAlone && l.Attempts > maxAttempts:
		return false, fmt.Errorf(
			"inbox: out of attempts after %d: the process died, or lost its lease, while it handled this message alone",
			l.Attempts-1)
	case r.marked, r.expiries >= suspectAfter, crashedNearLimit:
		return true, nil
	case l.Attempts > maxAttempts:
		return false, fmt.Errorf("inbox: out of attempts after %d: WithMaxAttempts was lowered", l.Attempts-1)
	default:
		return false, nil
	}
}

// crashRecord is the part of a message's last error that tells about crashes.
type crashRecord struct {
	expiries int  // leases that have expired since the last recorded outcome
	marked   bool // the message was marked as a suspect before those leases began
}

func parseCrashRecord(lastError string) (r crashRecord) {
	for strings.HasPrefix(lastError, queue.LeaseExpired) {
		lastError = lastError[len(queue.LeaseExpired):]
		r.expiries++
	}

	r.marked = lastError == errSuspect.Error()

	return r
}

// lastErrorOf returns the text to store for an error. A handler's error must not read as a crash record, whatever its
// text.
func lastErrorOf(err error) string {
	text := identity.LastError(err)
	if !errors.Is(err, errSuspect) && parseCrashRecord(text) != (crashRecord{}) {
		return identity.LastError(fmt.Errorf("error: %w", err))
	}

	return text
}

// isRedelivered reports whether the broker has delivered a message before, perhaps to a process that crashed because of
// the message. Watermill's AMQP subscriber and the modules in brokers/ set these keys.
func isRedelivered(msg *message.Message) bool {
	return msg.Metadata["_watermill_amqp_redelivered"] == "true" || msg.Metadata["nats_redelivered"] == "true"
}
