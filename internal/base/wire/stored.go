package wire

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// storedVersion is the first byte of a stored message, so that the encoding can change.
const storedVersion = 1

// brokerDataMarker begins the record of [Stored].BrokerData.
const brokerDataMarker = "\x00"

// ErrVersion is returned for a stored message that a newer version of the library has written.
var ErrVersion = errors.New("stored message was written by a newer version of the library")

// Stored is a stored message with its event and topic. The event's strings are as they were received.
type Stored struct {
	Event   identity.Event
	Topic   string
	Message *message.Message
	History []Record

	// BrokerData is the result of brokerdata.Encode. It is stored in front of the history, as a record that is not
	// JSON, which older versions skip as damaged.
	BrokerData []byte

	// HistoryOffset is set by DecodeStored if anything follows the message, to the number of bytes before the history.
	HistoryOffset int
}

// AppendStored appends the encoding of s, which preserves every byte.
func AppendStored(b []byte, s Stored) []byte {
	b = append(b, storedVersion)

	for _, text := range []string{s.Event.Consumer, s.Event.Source, s.Event.ID, s.Event.Type, s.Topic} {
		b = identity.AppendPrefixed(b, text)
	}

	at, _ := s.Event.Time.UTC().MarshalBinary() // fails only for unusual zone offsets, so never in UTC
	b = identity.AppendPrefixed(b, at)

	b = AppendMessages(b, s.Message)
	if len(s.BrokerData) > 0 {
		b = identity.AppendPrefixed(b, brokerDataMarker+string(s.BrokerData))
	}

	return AppendRecords(b, s.History...)
}

// decodeEvent reads the event and the topic, and returns a decoder for the rest.
func decodeEvent(b []byte) (s Stored, d decoder, err error) {
	if len(b) == 0 {
		return s, d, ErrTruncated
	}

	if b[0] != storedVersion {
		return s, d, ErrVersion
	}

	d.rest = b[1:]
	for _, text := range []*string{&s.Event.Consumer, &s.Event.Source, &s.Event.ID, &s.Event.Type, &s.Topic} {
		*text = d.text()
	}

	if err := s.Event.Time.UnmarshalBinary([]byte(d.text())); err != nil {
		return s, d, ErrTruncated
	}

	return s, d, nil
}

// DecodeHead reads the beginning of an encoding. The message that it returns has only its UUID.
func DecodeHead(b []byte) (Stored, error) {
	s, d, err := decodeEvent(b)
	if err != nil {
		return s, err
	}

	count := d.number()
	uuid := d.text()
	if d.failed || count != 1 {
		return s, ErrTruncated
	}

	s.Message = message.NewMessage(uuid, nil)

	return s, nil
}

// DecodeStored reverses AppendStored. With an error, it returns the fields that it could read, without the message.
func DecodeStored(b []byte) (Stored, error) {
	s, d, err := decodeEvent(b)
	if err != nil {
		return s, err
	}

	messages := d.messages()
	if d.failed || len(messages) != 1 {
		return s, ErrTruncated
	}

	s.Message = messages[0]

	ahead := d // a copy, so that d stays in place if the first record is not the broker's data
	firstRecord := ahead.take(ahead.number())
	if data, ok := bytes.CutPrefix(firstRecord, []byte(brokerDataMarker)); ok {
		s.BrokerData = bytes.Clone(data)
		d = ahead
	}

	if len(d.rest) > 0 || s.BrokerData != nil {
		s.HistoryOffset = len(b) - len(d.rest)
		s.History = d.records()
	}

	return s, nil
}

// Record is an entry in the history of a stored message. inbox.HistoryRecord documents its fields.
//
// Records follow the encoded message, each as length-prefixed JSON. So the history is copied and deleted with its
// message, a record can be appended without reading the message, and versions that keep no history ignore it.
type Record struct {
	At       time.Time     `json:"at"`
	Kind     Kind          `json:"kind"`
	Attempt  int           `json:"attempt,omitempty"`
	Duration time.Duration `json:"duration,omitempty"`
	Error    string        `json:"error,omitempty"`
	Stack    string        `json:"stack,omitempty"`
}

// Kind tells what a [Record] is about.
type Kind string

// The kinds of records. The texts are stored data.
const (
	Failed       Kind = "failed"
	Postponed    Kind = "postponed"
	LeaseExpired Kind = "lease expired"
	Refused      Kind = "refused"
	Dead         Kind = "dead"
	Requeued     Kind = "requeued"
	Edited       Kind = "edited"
)

// MaxRecords is the length to which [Trim] cuts a history.
const MaxRecords = 30

// NewRecord returns a record with the current time.
func NewRecord(kind Kind) Record { return Record{At: time.Now().UTC(), Kind: kind} }

// AppendRecords appends the encoding of records.
func AppendRecords(b []byte, records ...Record) []byte {
	for _, r := range records {
		encoded, _ := json.Marshal(r) // cannot fail before the year 10000
		b = identity.AppendPrefixed(b, encoded)
	}

	return b
}

// records reads the rest of the input. It leaves out damaged records, which must not keep the message from being
// handled.
func (d *decoder) records() (records []Record) {
	for len(d.rest) > 0 {
		encoded := d.take(d.number())

		var r Record
		if err := json.Unmarshal(encoded, &r); err == nil {
			records = append(records, r)
		}
	}

	return records
}

// Trim shortens a history in place. It keeps the first record and the newer half. Of the remaining records, it drops
// ordinary failures and postponements before any other kind.
func Trim(history []Record) []Record {
	for len(history) > MaxRecords {
		older := history[1 : len(history)-MaxRecords/2]
		firstOrdinary := slices.IndexFunc(older, func(r Record) bool { return r.Kind == Failed || r.Kind == Postponed })
		i := 1 + max(0, firstOrdinary)
		history = slices.Delete(history, i, i+1)
	}

	return history
}

// Resolution records that an event was given up, erased or edited. inbox.Resolution documents its fields. It is stored
// as JSON that other versions read, so fields may only be added.
type Resolution struct {
	Kind   ResolutionKind `json:"kind"`
	At     time.Time      `json:"at"`
	By     string         `json:"by,omitempty"`
	Reason string         `json:"reason,omitempty"`

	Handled bool `json:"handled,omitempty"`

	// Finished is set for an edit, and for the erasure of an event that was already processed or given up. In both
	// cases, the action itself has not given the event up. Because an edit sets this field, earlier versions ignore
	// edits.
	Finished bool `json:"finished,omitempty"`

	// These fields come from the deleted message.
	Attempts  int    `json:"attempts,omitempty"`
	LastError string `json:"last_error,omitempty"`
}

// ResolutionKind is the action that a [Resolution] records.
type ResolutionKind string

// The kinds of resolutions. The texts are stored data.
const (
	Discarded ResolutionKind = "discarded"
	Cancelled ResolutionKind = "cancelled"
	Erased    ResolutionKind = "erased"
	Expired   ResolutionKind = "expired"

	PayloadEdited ResolutionKind = "edited"
)
