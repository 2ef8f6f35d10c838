package cli

import (
	"cmp"
	"fmt"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// describeState returns an event's state in words. It adds the facts that the state's name does not tell, as in
// "processed, its messages wait to be published" or "discarded, not handled".
func describeState(e inbox.Entry) string {
	poisonCopy := describePoisonCopy(e.Event)

	switch {
	case poisonCopy != "" && !e.UnpublishedSince.IsZero():
		return poisonCopy + ", waits to be published"
	case poisonCopy != "" && e.Resolution != nil:
		return poisonCopy + ", " + shortState(e)
	case poisonCopy != "":
		return poisonCopy
	case !e.UnpublishedSince.IsZero():
		return shortState(e) + ", its messages wait to be published"
	case e.Refused:
		return shortState(e) + "; " + aboutRefused
	case e.Resolution == nil && e.Original != nil:
		return shortState(e) + ", with an edited payload"
	case e.Resolution == nil:
		return shortState(e)
	case e.Resolution.Handled:
		return shortState(e) + " after it was handled, outputs not published"
	default:
		return shortState(e) + ", not handled"
	}
}

// shortState returns an event's state, or its resolution if it was given up, because readers would take "processed" to
// mean handled.
func shortState(e inbox.Entry) string {
	if isUnrecorded(e) {
		return "unrecorded"
	}

	if e.Resolution != nil {
		return string(e.Resolution.Kind)
	}

	return string(e.State)
}

// describePoisonCopy returns "copy of dead letter KEY" if the event records a dead letter's copy for the poison topic,
// and "" otherwise.
func describePoisonCopy(ev inbox.Event) string {
	key := bridge.DeadLetterOf(ev.Source, ev.ID)
	if key == "" {
		return ""
	}

	return "copy of dead letter " + key
}

// describeBlockage returns what a dead letter blocks, as the words that follow "blocks".
func describeBlockage(e inbox.Entry) string {
	behind := plural(e.Behind, "message")
	if e.Behind == inbox.MaxBehind {
		behind = "at least " + behind
	}

	return fmt.Sprintf("its ordering key %s with %s behind it", e.OrderingKey, behind)
}

// whyUnpublished returns the last error or, if there is none, explains why messages can wait without an error.
func whyUnpublished(lastError string) string {
	return cmp.Or(lastError, "no error: the process stopped before it published the messages or recorded the result; "+
		"a redelivery, or ib.Plugin on the consumer's router, publishes them")
}
