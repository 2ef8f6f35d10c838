package archive

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// line is a decoded line of an object: either a header or a row. FORMAT.md describes the fields.
type line struct {
	// in a header
	Format  string `json:"format"`
	Version int    `json:"version"`

	// in a row
	Key           string       `json:"key"`
	State         text         `json:"state"`
	Consumer      text         `json:"consumer"`
	Source        text         `json:"source"`
	ID            text         `json:"id"`
	Type          text         `json:"type"`
	Time          instant      `json:"time"`
	ReceivedAt    instant      `json:"received_at"`
	ProcessedAt   instant      `json:"processed_at"`
	Topic         text         `json:"topic"`
	Attempts      int          `json:"attempts"`
	Rejected      bool         `json:"rejected"`
	LastError     text         `json:"last_error"`
	NextAttemptAt instant      `json:"next_attempt_at"`
	DeadAt        instant      `json:"dead_at"`
	Message       *messageLine `json:"message"`

	Resolution *resolutionLine `json:"resolution"`
	Erasure    *resolutionLine `json:"erasure"`
}

func (l *line) checkHeader() error {
	switch {
	case l.Format != formatName:
		return errors.New("not an inbox archive")
	case l.Version < 1:
		return fmt.Errorf("invalid archive version %d", l.Version)
	case l.Version > formatVersion:
		return fmt.Errorf("the archive has version %d, but this library reads versions up to %d: update the library",
			l.Version, formatVersion)
	default:
		return nil
	}
}

func (l *line) entry() (e inbox.Entry, err error) {
	e = inbox.Entry{
		Event: inbox.Event{
			Consumer: string(l.Consumer),
			Source:   string(l.Source),
			ID:       string(l.ID),
			Type:     string(l.Type),
			Time:     l.Time.Time,
		},
		State:         inbox.State(l.State),
		Topic:         string(l.Topic),
		ReceivedAt:    l.ReceivedAt.Time,
		ProcessedAt:   l.ProcessedAt.Time,
		Attempts:      l.Attempts,
		Rejected:      l.Rejected,
		LastError:     string(l.LastError),
		NextAttemptAt: l.NextAttemptAt.Time,
		DeadAt:        l.DeadAt.Time,
		Resolution:    l.Resolution.resolution(),
		Erasure:       l.Erasure.resolution(),
	}

	if err := e.Key.Scan(l.Key); err != nil {
		return e, err
	}

	if l.Message != nil {
		e.Message, err = l.Message.message()
	}

	return e, err
}

type resolutionLine struct {
	Kind    text    `json:"kind"`
	At      instant `json:"at"`
	By      text    `json:"by"`
	Reason  text    `json:"reason"`
	Handled bool    `json:"handled"`
}

func (r *resolutionLine) resolution() *inbox.Resolution {
	if r == nil {
		return nil
	}

	return &inbox.Resolution{
		Kind:    inbox.ResolutionKind(r.Kind),
		At:      r.At.Time,
		By:      string(r.By),
		Reason:  string(r.Reason),
		Handled: r.Handled,
	}
}

type messageLine struct {
	UUID           text              `json:"uuid"`
	Metadata       map[string]text   `json:"metadata"`
	MetadataBase64 map[string][]byte `json:"metadata_base64"`
	Payload        text              `json:"payload"`
}

func (m *messageLine) message() (*message.Message, error) {
	msg := message.NewMessage(string(m.UUID), message.Payload(m.Payload))

	for key, value := range m.Metadata {
		msg.Metadata[key] = string(value)
	}

	for key, value := range m.MetadataBase64 {
		decoded, err := base64.StdEncoding.DecodeString(key)
		if err != nil {
			return nil, fmt.Errorf("metadata key: %w", err)
		}

		msg.Metadata[string(decoded)] = string(value)
	}

	return msg, nil
}

// text is a JSON string, or an object with bytes in base64.
type text []byte

func (t *text) UnmarshalJSON(b []byte) error {
	if b[0] == '"' && bytes.IndexByte(b, '\\') < 0 { // the usual case
		*t = bytes.Clone(b[1 : len(b)-1])

		return nil
	}

	if b[0] == '"' {
		var s string
		if err := json.Unmarshal(b, &s); err != nil {
			return err
		}

		*t = text(s)

		return nil
	}

	var encoded struct {
		Base64 *[]byte `json:"base64"`
	}

	if err := json.Unmarshal(b, &encoded); err != nil {
		return err
	}

	if encoded.Base64 == nil {
		return errors.New(`neither a string nor {"base64":...}`)
	}

	*t = *encoded.Base64

	return nil
}

// instant is a time in RFC 3339, or an object with seconds since 1970.
type instant struct{ time.Time }

func (i *instant) UnmarshalJSON(b []byte) error {
	if b[0] == '"' {
		return i.Time.UnmarshalJSON(b)
	}

	var since struct {
		Seconds     int64 `json:"seconds"`
		Nanoseconds int64 `json:"nanoseconds"`
	}

	if err := json.Unmarshal(b, &since); err != nil {
		return err
	}

	i.Time = time.Unix(since.Seconds, since.Nanoseconds).UTC()

	return nil
}
