package wire

import (
	"bytes"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Stored is a stored message with its event and topic. The event's strings are as they were received.
type Stored struct {
	Event   identity.Event
	Topic   string
	Message *message.Message
	History []Record

	// BrokerData is the result of brokerdata.Encode. It is stored in front of the history, as a record that is not
	// JSON. Messages with and without it thus share one layout, and a reader of the history skips that record.
	BrokerData []byte

	// HistoryOffset is set by DecodeStored if anything follows the message, to the number of bytes before the history.
	HistoryOffset int
}

// storedVersion is the first byte of a stored message, so that the encoding can change.
const storedVersion = 1

// brokerDataMarker begins the record of [Stored].BrokerData.
const brokerDataMarker = "\x00"

// ErrVersion is returned for a stored message that a newer version of the library has written.
var ErrVersion = errors.New("stored message was written by a newer version of the library")

// AppendStored appends the encoding of s, which preserves every byte. It has these parts:
//
//	storedVersion
//	the event's consumer, source, id and type; the topic; the event's time
//	the message, as AppendMessages encodes it
//	brokerDataMarker and BrokerData, as one record; only if there is such data
//	the records of the history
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
