package operator

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Place is a part of the tables that a [Search] scans. A place is searched in two steps: its [scanner] finds the rows
// that have a text anywhere in their encoded data, and findPart then decodes an event's data to see where the text is.
type Place uint8

// The places, in the order in which they are searched. Cursors contain these numbers.
const (
	InUnfinished Place = iota
	InDeadLetters
	InSteps // the results of inbox.Once, original messages of edits, and resolutions
	InOutputs
	endOfPlaces
)

// hasMessages reports whether the rows of the place are stored messages.
func (p Place) hasMessages() bool { return p == InUnfinished || p == InDeadLetters }

// covers reports whether the place can have events that match the search.
func (s Search) covers(place Place) bool {
	switch place {
	case InUnfinished:
		return s.State == "" || isUnprocessed(s.State)
	case InDeadLetters:
		return s.State == "" || s.State == stateDead
	default:
		return len(s.scannedText(place)) > 0 && (s.State == "" || s.State == stateProcessed || s.State == stateGivenUp)
	}
}

// Candidate is a row that a search has scanned.
type Candidate struct {
	store.Position

	LastError string
	BytesRead int
	HasText   bool // the text is somewhere in the row's data, not necessarily in a payload; true for an empty text
}

// ScanCandidate reads the columns time, seq, key, last error, bytes read, and whether the message has the text.
func ScanCandidate(rows *sql.Rows, c *Candidate) error {
	return rows.Scan(&c.At, &c.Seq, &c.Key, &c.LastError, &c.BytesRead, &c.HasText)
}

// scannedText returns the text that makes a row a candidate. That is s.Payload, except in a search for given-up events
// without a payload: it looks for the steps that hold a resolution (see resolution.go).
func (s Search) scannedText(place Place) []byte {
	if len(s.Payload) == 0 && s.State == stateGivenUp && place == InSteps {
		return []byte(resolutionStart)
	}

	return s.Payload
}

// scanner returns the next page of a place, with scanPage candidates unless it is the last.
type scanner func(after store.Position) ([]Candidate, error)

func (o *Operator) scannerOf(ctx context.Context, tx *store.Tx, place Place, text []byte) scanner {
	switch place {
	case InDeadLetters:
		return func(after store.Position) ([]Candidate, error) {
			return o.ScanDeadLetters(ctx, tx, after, scanPage, text)
		}
	case InUnfinished:
		return o.unfinishedScanner(ctx, tx, text)
	default:
		return func(after store.Position) ([]Candidate, error) {
			page, err := o.ScanResults(ctx, tx, place, after.Key, scanPage, text)
			// The last event may have further steps, which the next page skips. Make it a candidate, so that findPart
			// checks all of its steps.
			if place == InSteps && len(page) == scanPage {
				page[scanPage-1].HasText = true
			}

			return page, err
		}
	}
}

// unfinishedScanner returns a scanner that lists the unfinished messages only once, because most engines have to sort
// the backlog for that. It cannot page by the index of due times, which change while the search runs.
func (o *Operator) unfinishedScanner(ctx context.Context, tx *store.Tx, text []byte) scanner {
	var (
		unread []store.Position
		listed bool
	)

	return func(after store.Position) (page []Candidate, err error) {
		if !listed {
			unread, err = o.NewestUnfinished(ctx, tx, after.Seq, maxScanned)
			if err != nil {
				return nil, err
			}
		}

		positions := unread[:min(len(unread), scanPage)]
		unread = unread[len(positions):]
		listed = true
		if len(positions) == 0 {
			return nil, nil
		}

		scanned, err := o.ScanMessages(ctx, tx, KeysOf(positions), text)

		byKey := make(map[identity.Key]Candidate, len(scanned))
		for _, c := range scanned {
			byKey[c.Key] = c
		}

		for _, position := range positions {
			c := byKey[position.Key] // zero if the message has been handled meanwhile
			c.Position = position
			page = append(page, c)
		}

		return page, err
	}
}

// The values of inbox.Match.Part.
const (
	PartMessage   = "message"
	PartOriginal  = "original"
	PartOutput    = "output"
	PartStep      = "step"
	PartLastError = "last error"
)

// findPart returns which part of an event's data in this place contains the text. It returns "" if no part does, as
// when the scan has matched only an id or metadata.
func (o *Operator) findPart(ctx context.Context, tx *store.Tx, place Place, e Entry, text []byte) (string, error) {
	switch place {
	case InOutputs:
		record, err := o.db.Ledger.Record(ctx, tx, e.Key, store.WithOutputs)
		if err == nil && outputsContain(record.Outputs, text) {
			return PartOutput, nil
		}

		return "", err
	case InSteps:
		if len(text) == 0 { // the event was found by its resolution
			return PartLastError, nil
		}

		steps, err := o.db.Ledger.Steps(ctx, tx, e.Key)
		for _, s := range steps {
			if part := findInStep(s, text); part != "" {
				return part, err
			}
		}

		return "", err
	default:
		if len(text) == 0 || (e.Message != nil && bytes.Contains(e.Message.Payload, text)) {
			return PartMessage, nil
		}

		return "", nil
	}
}

func outputsContain(encoded, text []byte) bool {
	outputs, err := wire.DecodeOutputs(encoded)
	if err != nil {
		// A newer version has written the outputs. The scan has found the text somewhere in them, which has to suffice.
		return true
	}

	messages := outputs.Returned
	for _, p := range outputs.Kept {
		messages = append(messages, p.Messages...)
	}

	return slices.ContainsFunc(messages, func(msg *message.Message) bool { return bytes.Contains(msg.Payload, text) })
}

// findInStep returns the part that a step holds if the step contains the text, and otherwise "". Of an original message
// only the payload counts, and of a resolution only the last error.
func findInStep(s store.Step, text []byte) (part string) {
	data := s.Result

	switch {
	case s.IsLink():
		return ""
	case s.Name == OriginalStep:
		if original, _ := wire.DecodeMessages(s.Result); len(original) == 1 {
			data = original[0].Payload
		}

		part = PartOriginal
	case strings.HasPrefix(s.Name, resolutionPrefix):
		var r wire.Resolution

		_ = json.Unmarshal(s.Result, &r) // a damaged resolution has no error to find
		data = []byte(r.LastError)
		part = PartLastError
	default:
		part = PartStep
	}

	if !bytes.Contains(data, text) {
		return ""
	}

	return part
}
