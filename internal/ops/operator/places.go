package operator

import (
	"context"
	"database/sql"
	"strings"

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

// Columns returns the table of [InSteps] or [InOutputs], and the SQL for its data and for a [Candidate]'s label.
// outputsError is the engine's SQL for the last error of outputs.
func (p Place) Columns(outputsError string) (table, data, label string) {
	if p == InSteps {
		return "{steps}", "result", "step"
	}

	return "{outputs}", "messages", outputsError
}

// covers reports whether the place can have events that match the search.
func (s Search) covers(place Place) bool {
	switch place {
	case InUnfinished:
		return s.State == "" || isUnprocessed(s.State)
	case InDeadLetters:
		return s.State == "" || s.State == stateDead
	default:
		return len(s.fragments(place)) > 0 && (s.State == "" || s.State == stateProcessed || s.State == stateGivenUp)
	}
}

// Candidate is a row that a search has scanned.
type Candidate struct {
	store.Position

	Label     string // the text beside the row's data: the name of a step, and otherwise the last error
	BytesRead int
	HasText   bool // the row's data has all fragments of the text, not necessarily in a payload
}

// ScanCandidate reads the columns time, seq, key, label, bytes read, and whether the data has the text.
func ScanCandidate(rows *sql.Rows, c *Candidate) error {
	err := rows.Scan(&c.At, &c.Seq, &c.Key, &c.Label, &c.BytesRead, &c.HasText)
	c.Label = strings.TrimPrefix(c.Label, RefusalMark)

	return err
}

// fragments returns the texts that together make a row a candidate. They come from s.Payload, except in a search for
// given-up events without a payload: it looks for the steps that hold a resolution (see resolution.go).
func (s Search) fragments(place Place) [][]byte {
	if len(s.Payload) == 0 && s.State == stateGivenUp && place == InSteps {
		return [][]byte{[]byte(resolutionStart)}
	}

	return s.pattern.fragments
}

// scanner returns the next page of a place, with scanPage candidates unless it is the last.
type scanner func(after store.Position) ([]Candidate, error)

func (o *Operator) scannerOf(ctx context.Context, tx *store.Tx, place Place, fragments [][]byte) scanner {
	switch place {
	case InDeadLetters:
		return func(after store.Position) ([]Candidate, error) {
			return o.ScanDeadLetters(ctx, tx, after, scanPage, fragments)
		}
	case InUnfinished:
		return o.unfinishedScanner(ctx, tx, fragments)
	default:
		return func(after store.Position) ([]Candidate, error) {
			page, err := o.ScanResults(ctx, tx, place, after.Key, scanPage, fragments)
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
func (o *Operator) unfinishedScanner(ctx context.Context, tx *store.Tx, fragments [][]byte) scanner {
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

		scanned, err := o.ScanMessages(ctx, tx, KeysOf(positions), fragments)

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
