package identities_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/eventid"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// published returns a CloudEvent under a new UUID.
func published(data string) *message.Message {
	return message.NewMessage(watermill.NewUUID(), []byte(`{"specversion":"1.0","source":"/shop","data":`+data+`,"id":"e1"}`))
}

func TestIDsInLargeBodies(t *testing.T) {
	t.Parallel()

	large := `"` + strings.Repeat("x", 5<<20) + `"`
	deep := strings.Repeat("[", 10_000) + strings.Repeat("]", 10_000)
	uuid := func(msg *message.Message) string { return msg.UUID }

	for name, opt := range map[string]inbox.Option{
		"WithKnownProducers": inbox.WithKnownProducers(),
		"eventid.Known":      inbox.WithEventID(eventid.Known, uuid),
		"eventid.JSON":       inbox.WithEventID(eventid.JSON("id"), uuid),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			calls := 0
			ib := testdb.OpenWithEffects(t, testdb.Default()).New(t, opt, fixture.Consumer("billing"))
			handle := func(data string) error {
				return fixture.Handle(ib, published(data), func(context.Context) error {
					calls++

					return nil
				})
			}

			for range 2 {
				require.OK(t, handle(large))
			}

			require.Equal(t, "calls for a republished event", calls, 1)

			err := handle(deep)
			require.ErrorIs(t, err, inbox.ErrNoEventID)
			require.ErrorNames(t, err, "10,000 levels")

			require.Equal(t, "calls after a deep body", calls, 1)
		})
	}

	t.Run("a deep body does not matter beside a header", func(t *testing.T) {
		t.Parallel()

		ib := testdb.OpenWithEffects(t, testdb.Default()).New(t, inbox.WithEventID(eventid.Header("event_id"), eventid.JSON("id")),
			inbox.WithKnownProducers(), fixture.Consumer("billing"))

		msg := published(deep)
		msg.Metadata.Set("event_id", "e2")

		require.OK(t, fixture.Handle(ib, msg, func(context.Context) error { return nil }))
	})
}

func BenchmarkIDInABody(b *testing.B) {
	for _, mebibytes := range []int{1, 8, 64} {
		msg := published("[" + strings.Repeat(`{"sku":"abcde"},`, mebibytes<<16) + "0]")

		b.Run(fmt.Sprint(mebibytes, "MiB"), func(b *testing.B) {
			b.SetBytes(int64(len(msg.Payload)))

			for b.Loop() {
				require.Equal(b, "id", eventid.Known(msg), "e1")
			}
		})
	}
}

// BenchmarkABodyWithoutAnID shows that the check for a warning reads no large body.
func BenchmarkABodyWithoutAnID(b *testing.B) {
	for _, mebibytes := range []int{10, 100} {
		payload := published("[" + strings.Repeat(`{"sku":"abcde"},`, mebibytes<<16) + "0]").Payload

		b.Run(fmt.Sprint(mebibytes, "MiB"), func(b *testing.B) {
			b.ReportAllocs()

			s := fixture.New(b, testdb.Open(b, testdb.SQLite), fixture.Consumer("billing"))

			for b.Loop() {
				require.OK(b, fixture.Handle(s.Inbox, message.NewMessage(watermill.NewUUID(), payload), func(context.Context) error { return nil }))
			}
		})
	}
}
