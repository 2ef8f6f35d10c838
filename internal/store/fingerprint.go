package store

import (
	"cmp"
	"hash/crc32"
	"strconv"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
)

// Fingerprint is a checksum of an event's payload. It distinguishes a duplicate from a different event with the same
// id. 0 means unknown. Fingerprints are stored data: do not change how they are computed.
type Fingerprint int32

// castagnoli selects CRC-32C, which processors compute at many gigabytes per second. A checksum is enough, because
// deduplication does not depend on fingerprints.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// FingerprintOf returns the fingerprint of a payload, which is never 0.
func FingerprintOf(payload []byte) Fingerprint {
	return Fingerprint(cmp.Or(crc32.Checksum(payload, castagnoli), 1))
}

// Collides reports whether msg, whose fingerprint is f, is another event than that with the recorded fingerprint. A poison
// copy is only a duplicate for a consumer that has recorded its original.
func (f Fingerprint) Collides(msg *message.Message, recorded Fingerprint) bool {
	differs := f != 0 && recorded != 0 && f != recorded

	return differs && (msgstate.PoisonedBy(msg) == "" || FingerprintOf(msg.Payload) != recorded)
}

// editedKey is the metadata that marks the poison copy of an edited dead letter. Its value is the fingerprint of the
// edited payload, so the mark has no effect on another message that inherits the metadata.
const editedKey = "inbox_edited_payload"

// MarkEdited notes in a message that an operator has edited its payload.
func MarkEdited(msg *message.Message) {
	msg.Metadata.Set(editedKey, strconv.Itoa(int(FingerprintOf(msg.Payload))))
}

// FingerprintOfMessage returns the fingerprint of the payload that the producer has sent. After [MarkEdited] that is
// unknown, so the message collides with no other copy of its event. The fingerprint of a poison copy includes the failed
// handler, because two handlers' copies of one event have the same id and payload, but report different failures.
func FingerprintOfMessage(msg *message.Message) Fingerprint {
	f := FingerprintOf(msg.Payload)

	mark, isMarked := msg.Metadata[editedKey]
	if isMarked && mark == strconv.Itoa(int(f)) {
		return 0
	}

	if handler := msgstate.PoisonedBy(msg); handler != "" {
		return Fingerprint(cmp.Or(crc32.Update(uint32(f), castagnoli, []byte(handler)), 1))
	}

	return f
}
