package conformance_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// oddIDs are all different. But to some database, collation or column, several of them would be equal.
var oddIDs = []string{
	"order-1", "ORDER-1", "Order-1", "order-1 ", "order-1  ", " order-1", "order-1\t", "order-1\n", "order-1\r\n",
	"order-1\x00", "order-1\x00a", "\x00order-1", "\x00", "\x00\x00",
	"\xff", "\xfe", "order-1\xff", "\xc3\x28", "\xed\xa0\x80", "\uFFFD", "\uFFFD\uFFFD",
	"caf\u00e9", "cafe\u0301", "CAF\u00c9", "ﬁ", "fi", "ß", "ss", "SS", "ı", "i", "İ", "\u2126", "\u03a9",
	"a\u200bb", "ab", "a\u00adb", "a\u202eb", "\ufeffab",
	"1", "01", "1.0", "1e0", "+1", "0x1", "TRUE", "true", "''", `"`, `\x00`, `\\x00`, "'; DROP TABLE inbox; --", "%", "_", "$1", "?1",
	strings.Repeat("x", 255), strings.Repeat("x", 256), strings.Repeat("x", 255) + "y", strings.Repeat("x", 255) + "z",
	strings.Repeat("é", 127) + "a", strings.Repeat("é", 128) + "a", strings.Repeat("é", 128) + "b",
	strings.Repeat("l", 100_000), strings.Repeat("l", 100_000-1) + "m", strings.Repeat("l", 100_000-1) + "\x00",
	"01890a5d-ac96-774b-bcce-b302099a8057", "01890A5D-AC96-774B-BCCE-B302099A8057", "01890a5dac96774bbcceb302099a8057",
	"{01890a5d-ac96-774b-bcce-b302099a8057}", "urn:uuid:01890a5d-ac96-774b-bcce-b302099a8057",
	"01H45AXB4PEX5VSKNK084SN02Q", "01h45axb4pex5vsknk084sn02q",
}

func TestOddIDs(t *testing.T) {
	t.Parallel()

	// Each function puts the odd string into another part of the event's identity. One inbox handles them all, since a new
	// one prepares its statements first.
	ways := map[string]func(odd string) (id, source, consumer string){
		"id":       func(odd string) (string, string, string) { return odd, "", billing },
		"consumer": func(odd string) (string, string, string) { return "e1", "", odd },
		"source":   func(odd string) (string, string, string) { return "e1", odd, billing },
	}

	for part, way := range ways {
		testdb.ForEach(t, testdb.All, "each odd "+part+" identifies its own event, and its duplicates", func(t *testing.T, db *testdb.DB) {
			ib := newInbox(t, db, inbox.WithConsumer(func(msg *message.Message) string { return msg.Metadata.Get("consumer") }))

			for range 2 {
				for i, odd := range oddIDs {
					id, source, consumer := way(odd)
					msg := &message.Message{UUID: id, Metadata: message.Metadata{"event_source": source, "consumer": consumer}}

					err := fixture.Handle(ib, msg, func(ctx context.Context) error { return effectNamed(db, ctx, fmt.Sprint(i)) })
					if err != nil {
						t.Fatalf("%.40q: %v", odd, err)
					}
				}
			}

			db.RequireOnce(t, running.Numbered("%d", len(oddIDs))...)
			requireRecorded(t, db, len(oddIDs))
			requirePrintable(t, db)
		})
	}

	testdb.ForEach(t, testdb.All, "an odd type does not matter", func(t *testing.T, db *testdb.DB) {
		ib, w := newInbox(t, db), newWorker(db)

		for i, odd := range oddIDs {
			for range 2 {
				msg := delivery(fmt.Sprint(i))
				msg.Metadata.Set("event_type", odd)

				deliverOK(t, ib, w.handle, msg)
			}
		}

		w.requireRuns(t, len(oddIDs))
		requirePrintable(t, db)
	})

	testdb.ForEach(t, testdb.All, "consumer, source and id are kept apart", func(t *testing.T, db *testdb.DB) {
		w := newWorker(db)

		for _, parts := range [][3]string{{"a", "b", "c"}, {"ab", "", "c"}, {"a", "bc", "d"}, {"a", "", "bc"}, {"abc", "", "d"}, {"a", "b\x00", "c"}, {"a", "b", "\x00c"}} {
			for range 2 {
				deliverOK(t, newInbox(t, db, fixture.Consumer(parts[0])), func(*message.Message) ([]*message.Message, error) {
					w.runs.Add(1)

					return nil, nil
				}, &message.Message{UUID: parts[2], Metadata: message.Metadata{"event_source": parts[1]}})
			}
		}

		w.requireRuns(t, 7)
	})

	testdb.ForEach(t, testdb.All, "outputs of odd events are their own", func(t *testing.T, db *testdb.DB) {
		ib := newInbox(t, db)

		for range 2 {
			for i, odd := range oddIDs {
				outputs := deliverOK(t, ib, func(*message.Message) ([]*message.Message, error) {
					return message.Messages{delivery(fmt.Sprint(i))}, nil
				}, delivery(odd))
				require.Equal(t, "outputs", running.UUIDs(outputs), []string{fmt.Sprint(i)})
			}
		}
	})
}

// requirePrintable fails unless the readable columns contain short, printable text.
func requirePrintable(t testing.TB, db *testdb.DB) {
	t.Helper()

	for _, columns := range db.Rows(t, "SELECT consumer, source, event_id, event_type FROM "+db.Table("inbox")) {
		for _, text := range columns {
			if len(text) > 255 || !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
				t.Errorf("stored %q (%d bytes)", text, len(text))
			}
		}
	}
}
