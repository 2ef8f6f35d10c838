package msgstate

import (
	"reflect"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"
)

// Delay is what Watermill's delay component had put on a message when that message arrived.
type Delay struct {
	until   string
	arrived time.Time // zero if until is ""
}

// DelayOf returns the delay of a message that has just arrived.
func DelayOf(msg *message.Message) Delay {
	until := msg.Metadata[delay.DelayedUntilKey]
	if until == "" {
		return Delay{}
	}

	return Delay{until: until, arrived: time.Now()}
}

// IsRenewedIn reports whether a copy of the message has got a new delay.
func (d Delay) IsRenewedIn(copied *message.Message) bool {
	until := copied.Metadata[delay.DelayedUntilKey]
	if until == "" || until != d.until {
		return until != ""
	}

	// The text has whole seconds, so a short new delay can have exactly the metadata of the old delay. The only trace is
	// that the delay component has formatted the text again, whereas an unchanged copy shares its bytes.
	if reflect.ValueOf(until).Pointer() == reflect.ValueOf(d.until).Pointer() {
		return false
	}

	end, endErr := time.Parse(time.RFC3339, until)
	length, lengthErr := time.ParseDuration(copied.Metadata[delay.DelayedForKey])

	return endErr == nil && lengthErr == nil && d.arrived.Add(length).Before(end.Add(time.Second))
}
