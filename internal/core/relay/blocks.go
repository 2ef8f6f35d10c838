package relay

import (
	"errors"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// blocks has the causes with which destinations have failed in one [pass] of Inbox.Run over the unpublished outputs.
//
// After a failure, later events must wait if the broker is down, to keep their order. They must not wait if the broker
// rejects only that message. No publisher tells which is the case, so the pass compares errors: a new error blocks all
// later events, and a repeated error blocks only the events that have had the same error. In case that guess is wrong,
// the blocking is suspended briefly once per [timing.Durations].Overtake.
type blocks map[publish.Destination][]string

// anyCause blocks all later events, because every error's text contains the empty string.
const anyCause = ""

// add notes the failures of an event whose previous error was lastError.
func (b blocks) add(failed publish.Failures, lastError string) {
	for to, err := range failed {
		// A skipped destination has not failed again, and a rejection concerns only its own message.
		if errors.Is(err, publish.ErrBlocked) || errors.Is(err, publish.ErrRejected) {
			continue
		}

		for errors.Unwrap(err) != nil { // the errors around the cause may quote the message's id
			err = errors.Unwrap(err)
		}

		cause := identity.LastError(err)
		if !strings.Contains(lastError, cause) {
			cause = anyCause
		}

		b[to] = append(b[to], cause)
	}
}

// count returns the number of failures that block.
func (b blocks) count() (n int) {
	for _, causes := range b {
		n += len(causes)
	}

	return n
}

// blockedFor returns the destinations that an event with this previous error must skip.
func (b blocks) blockedFor(lastError string) publish.Failures {
	blocked := make(publish.Failures)

	for to, causes := range b {
		if slices.ContainsFunc(causes, func(cause string) bool { return strings.Contains(lastError, cause) }) {
			blocked[to] = publish.ErrBlocked
		}
	}

	return blocked
}
