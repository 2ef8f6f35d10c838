package console

import (
	"testing"

	"github.com/watermill-inbox/inbox"
)

func TestErrorsOfOneCauseAreOneGroup(t *testing.T) {
	t.Parallel()

	for _, c := range []struct{ text, want string }{
		{"no such customer 4711", "no such customer …"},
		{"order 0197a3c2-8f00-7000-8000-000000000001: not found", "order …: not found"},
		{"order 8c0c2f4e-face-4d5b-a123-0e6a6f3e7f11: not found", "order …: not found"},
		{"GET /v2/DEADBEEF-AB12-4D5B-BEEF-0E6A6F3E7F11/items", "GET /v2/…/items"},
		{"Größe 12 für jörg@example.com.", "Größe … für …."},
		{"barcode 4711", "barcode …"},
		{"order ORD-2026/00017: not found", "order ORD-…: not found"},
		{"dial tcp 10.0.0.7:5432: connect: connection refused", "dial tcp …: connect: connection refused"},
		{"smtp: 550 5.1.1 <ann+x@example.com>: no mailbox", "smtp: 550 … <…>: no mailbox"},
		{"upstream cus_8Kd03mQ timed out after 1.503s", "upstream cus_… timed out after …"},
		{"503 Service Unavailable", "503 Service Unavailable"},
		{"no answer within 0.503 s of 10 s", "no answer within … s of … s"},
		{"several\n\tlines  42", "several lines …"},

		// What tells causes apart remains.
		{"provider: status 503 Service Unavailable", "provider: status 503 Service Unavailable"},
		{"provider: status code: 429", "provider: status code: 429"},
		{"ERROR: duplicate key (SQLSTATE 23505)", "ERROR: duplicate key (SQLSTATE 23505)"},
		{"x509: unknown authority, sha256 of int64", "x509: unknown authority, sha256 of int64"},
		{`unknown field "amount"`, `unknown field "amount"`},
		{"", ""},
	} {
		if got := withoutIDs(c.text); got != c.want {
			t.Errorf("%q: got %q, want %q", c.text, got, c.want)
		}
	}
}

func TestErrorsThatQuoteTheirEventsIDsAreOneGroup(t *testing.T) {
	t.Parallel()

	refused := func(id string) inbox.Entry {
		return inbox.Entry{Event: inbox.Event{Consumer: "billing", ID: id}, LastError: `inbox: event "` + id + `": refused`}
	}

	if first, second := groupOf(refused("signup-ann")), groupOf(refused("signup-bob")); first != second {
		t.Errorf("got the groups %q and %q", first.Error, second.Error)
	}
}
