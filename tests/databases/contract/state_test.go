package contract_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// A state is written as words: "column=value", "column" for true, and "column=" for NULL or false. A later word overrides an earlier word.
// A table has a row for the event if the table's first column in [tables] has a value.
type state map[string]string

// Common states.
const (
	unprocessed = " received_at=earlier "
	processed   = unprocessed + "processed_at=past "
	stored      = unprocessed + "message=m queue=mine attempts=1 "
	due         = stored + "due_at=past "
	leased      = stored + "due_at=future owner=mine lease=1 "
	dead        = stored + "dead_at=past "
	blocking    = dead + "not_before=never "
	outputs     = " messages=o stamp=1 "
	waiting     = outputs + "waits_since=past "
	step        = " step=charge result=r made_at=past "
	unlisted    = " unlisted "
	untimed     = " key=untimed "
	busy        = " busy "
)

// Common changes.
const (
	unchanged = ""
	returned  = " returned " // the method returns the event's key
	claimed   = " processed_at=now "
	noMessage = " message= "
	noOutputs = " messages= "
	noStep    = " step= "
	deleted   = " received_at= " + noMessage + noOutputs + noStep
)

// otherWords are not columns.
var otherWords = []string{
	"returned",
	"unlisted", // the method is not given the event
	"busy",     // another transaction locks or changes the event
	"key",      // see keyRanges
	"token",    // the lease number or stamp that the method is given; the default is 1
	"order",    // the ordering key that the method is given
	"as",       // a further argument, such as an outcome
}

// keyRanges has the first byte of a key. Within a range, keys are in the order of the rows.
var keyRanges = map[string]byte{"lower": 0x0f, "": 0x10, "higher": 0x11, "untimed": 0x90, "highest": 0xa0}

var (
	mine  = identity.Key{1}
	names = map[string]identity.Key{"mine": mine, "other": {2}} // of owners and queues

	// Times are compared to the nearest hour.
	hours = map[string]time.Duration{"earliest": -3, "earlier": -2, "past": -1, "now": 0, "future": 1, "later": 2}
)

type table struct {
	name    string
	columns []string
}

var tables = []table{
	{"ledger", []string{"received_at", "processed_at"}},
	{"payloads", strings.Fields("message queue ordering_key due_at owner lease attempts dead_at last_error requeued not_before rejected")},
	{"steps", []string{"step", "result", "made_at"}},
	{"outputs", []string{"messages", "stamp", "waits_since", "outputs.last_error"}},
}

func parse(t *testing.T, words string) state {
	t.Helper()

	s := state{}

	for word := range strings.FieldsSeq(words) {
		name, value, hasValue := strings.Cut(word, "=")
		if !hasValue {
			value = "true"
		}

		isColumn := slices.ContainsFunc(tables, func(in table) bool { return slices.Contains(in.columns, name) })
		if !isColumn && !slices.Contains(otherWords, name) {
			t.Fatalf("unknown word %q", word)
		}

		s[name] = value
	}

	return s
}

func (s state) has(word string) bool { return s[word] != "" }

func (s state) number(word string) int64 {
	n, _ := strconv.ParseInt(s[word], 10, 64) // 0 without the word

	return n
}

func (s state) String() string {
	var words []string

	for _, in := range tables {
		for _, column := range in.columns {
			if s.has(in.columns[0]) && s.has(column) {
				words = append(words, column+"="+s[column])
			}
		}
	}

	if s.has("returned") {
		words = append(words, "returned")
	}

	return strings.Join(words, " ")
}
