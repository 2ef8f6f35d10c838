package identities_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// BenchmarkALetterOfOneID stores a collision letter under an id that has the links of many letters.
func BenchmarkALetterOfOneID(b *testing.B) {
	for _, letters := range []int{1, 100_000} {
		b.Run(fmt.Sprint(letters), func(b *testing.B) {
			db := testdb.Open(b, testdb.SQLite)
			s := fixture.New(b, db, fixture.Consumer("billing"))
			collide := func() {
				require.OK(b, fixture.Handle(s.Inbox, message.NewMessage("e1", []byte(watermill.NewUUID())), func(context.Context) error { return nil }))
			}

			collide()
			collide()

			event := identity.KeyOf(identity.Event{Consumer: "billing", ID: "e1"})

			require.OK(b, db.Store(b).Write(b.Context(), func(tx *store.Tx) (err error) {
				for n := 1; n < letters && err == nil; n++ {
					err = tx.KeepLink(b.Context(), event, store.Link{To: identity.KeyOf(identity.Event{ID: fmt.Sprint(n)}), Relation: store.Letter})
				}

				return err
			}))

			for b.Loop() {
				collide()
			}
		})
	}
}
