package archive

import (
	"bufio"
	"encoding/base64"
	"maps"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

const (
	formatName    = "inbox-archive"
	formatVersion = 1

	lineBuffer = 64 << 10 // does not limit a row: longer lines are written, read and skipped in pieces
)

// lineWriter writes the lines described in FORMAT.md. It does not use encoding/json, which would hold a large payload
// in memory several times.
type lineWriter struct{ *bufio.Writer }

// raw writes s as it is. Like the other methods, it ignores write errors, since bufio.Writer repeats them in Flush.
func (w lineWriter) raw(s string) { _, _ = w.WriteString(s) }

func (w lineWriter) header() {
	w.raw(`{"format":"` + formatName + `","version":` + strconv.Itoa(formatVersion) + "}\n")
}

func (w lineWriter) row(e *inbox.Entry) {
	w.raw(`{"key":"` + e.Key.String() + `"`)
	w.text("state", string(e.State))
	w.text("consumer", e.Event.Consumer)
	w.text("source", e.Event.Source)
	w.text("id", e.Event.ID)
	w.text("type", e.Event.Type)
	w.time("time", e.Event.Time)
	w.time("received_at", e.ReceivedAt)
	w.time("processed_at", e.ProcessedAt)
	w.text("topic", e.Topic)

	if e.Attempts != 0 {
		w.raw(`,"attempts":` + strconv.Itoa(e.Attempts))
	}

	if e.Rejected {
		w.raw(`,"rejected":true`)
	}

	w.text("last_error", e.LastError)
	w.time("next_attempt_at", e.NextAttemptAt)
	w.time("dead_at", e.DeadAt)
	w.resolution("resolution", e.Resolution)
	w.resolution("erasure", e.Erasure)

	if e.Message != nil {
		w.message(e.Message)
	}

	w.raw("}\n")
}

func (w lineWriter) resolution(name string, r *inbox.Resolution) {
	if r == nil {
		return
	}

	w.raw(`,"` + name + `":{"kind":`)
	w.value([]byte(r.Kind))
	w.time("at", r.At)
	w.text("by", r.By)
	w.text("reason", r.Reason)

	if r.Handled {
		w.raw(`,"handled":true`)
	}

	w.raw("}")
}

func (w lineWriter) message(msg *message.Message) {
	w.raw(`,"message":{"uuid":`)
	w.value([]byte(msg.UUID))

	keys := slices.Sorted(maps.Keys(msg.Metadata))
	isPlain := func(key string) bool { return isText([]byte(key)) }
	needsBase64 := func(key string) bool { return !isPlain(key) }
	plainKeys := slices.DeleteFunc(slices.Clone(keys), needsBase64)
	base64Keys := slices.DeleteFunc(keys, isPlain)

	w.object("metadata", plainKeys, func(key string) {
		w.quoted([]byte(key))
		w.raw(":")
		w.value([]byte(msg.Metadata[key]))
	})
	w.object("metadata_base64", base64Keys, func(key string) {
		w.base64([]byte(key))
		w.raw(":")
		w.base64([]byte(msg.Metadata[key]))
	})

	w.raw(`,"payload":`)
	w.value(msg.Payload)
	w.raw("}")
}

// object writes a field whose value is an object, unless there are no keys. entry writes one key with its value.
func (w lineWriter) object(name string, keys []string, entry func(key string)) {
	if len(keys) == 0 {
		return
	}

	w.raw(`,"` + name + `":{`)

	for i, key := range keys {
		if i > 0 {
			w.raw(",")
		}

		entry(key)
	}

	w.raw("}")
}

// text writes a field with a leading comma, unless its value is empty.
func (w lineWriter) text(name, s string) {
	if s == "" {
		return
	}

	w.raw(`,"` + name + `":`)
	w.value([]byte(s))
}

// time writes a time in RFC 3339, or as seconds since 1970 if RFC 3339 cannot express its year. It omits the zero time.
func (w lineWriter) time(name string, t time.Time) {
	if t.IsZero() {
		return
	}

	w.raw(`,"` + name + `":`)

	t = t.UTC()
	if t.Year() < 0 || t.Year() > 9999 {
		w.raw(`{"seconds":` + strconv.FormatInt(t.Unix(), 10) + `,"nanoseconds":` + strconv.Itoa(t.Nanosecond()) + `}`)

		return
	}

	w.raw(`"` + t.Format(time.RFC3339Nano) + `"`)
}

// value writes bytes as a JSON string if they are text, and otherwise as {"base64":"..."}.
func (w lineWriter) value(b []byte) {
	if isText(b) {
		w.quoted(b)

		return
	}

	w.raw(`{"base64":`)
	w.base64(b)
	w.raw("}")
}

// quoted writes text as a JSON string.
func (w lineWriter) quoted(text []byte) {
	var (
		escapes = [...]string{'"': `\"`, '\\': `\\`, '\n': `\n`, '\r': `\r`, '\t': `\t`}
		written int
	)

	w.raw(`"`)

	for i, c := range text {
		if int(c) < len(escapes) && escapes[c] != "" {
			_, _ = w.Write(text[written:i])
			_, _ = w.WriteString(escapes[c])
			written = i + 1
		}
	}

	_, _ = w.Write(text[written:])
	w.raw(`"`)
}

func (w lineWriter) base64(b []byte) {
	w.raw(`"`)

	enc := base64.NewEncoder(base64.StdEncoding, w)
	_, _ = enc.Write(b)
	_ = enc.Close()

	w.raw(`"`)
}

// isText reports whether b can be a JSON string that is readable and not much longer: valid UTF-8, without control
// characters except line breaks and tabs.
func isText(b []byte) bool {
	isControl := func(c byte) bool { return c < ' ' && c != '\n' && c != '\r' && c != '\t' }

	return !slices.ContainsFunc(b, isControl) && utf8.Valid(b)
}
