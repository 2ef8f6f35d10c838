package routed

import (
	"unsafe"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"
)

// Delay is the metadata in which Watermill's delay component says when a message is due.
type Delay string

// DelayOf returns the delay of a message, or "".
func DelayOf(msg *message.Message) Delay { return Delay(msg.Metadata[delay.DelayedUntilKey]) }

// Replaces reports whether d was set on a message, and not copied from a message that has the delay old. It compares
// the strings' addresses: the text has whole seconds, so a short new delay can be equal to the old delay.
func (d Delay) Replaces(old Delay) bool {
	return d != "" && (d != old || unsafe.StringData(string(d)) != unsafe.StringData(string(old)))
}
