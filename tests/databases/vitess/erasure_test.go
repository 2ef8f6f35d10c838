//go:build vitess

package vitess_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func keysOfBothShards() (keys []inbox.Key) {
	for _, id := range []string{"low", "high"} {
		keys = append(keys, inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: id}))
	}

	return keys
}

func TestARefusedEventIsErasedAndRecordedOnItsShard(t *testing.T) {
	t.Parallel()

	for _, keyType := range []string{"integer", "text"} {
		for _, byLetter := range []bool{false, true} {
			t.Run(fmt.Sprint(keyType, ", by its letter: ", byLetter), func(t *testing.T) {
				t.Parallel()

				s := newService(t, shop, keyType, inbox.WithLogger(fixture.NewLog()))

				for _, msg := range onBothShards("placed") {
					require.ErrorIs(t, fixture.Handle(s.ib, msg, func(ctx context.Context) error {
						_, onceErr := inbox.Once(ctx, "charge", func(context.Context) ([]byte, error) { return []byte("receipt"), nil })
						_, err := s.ib.DB().ExecContext(context.Background(), "DELETE FROM "+s.charges+" WHERE customer = 1")

						return errors.Join(onceErr, err)
					}), inbox.ErrRefused)
				}

				keys := keysOfBothShards()
				if byLetter {
					keys = keysOf(testdb.Dead(t, s.ib))
				}

				_, err := s.ib.Erase(t.Context(), keys...)
				require.OK(t, err)
				require.Equal(t, "letters", len(testdb.Dead(t, s.ib)), 0)
				require.Equal(t, "results", s.Int(t, "SELECT COUNT(*) FROM "+s.table+"_steps WHERE step = 'charge'"), 0)

				mustNotRun := func(*message.Message) ([]*message.Message, error) { return nil, errDeclined }
				require.Equal(t, "handled redeliveries", deliver(t, s.ib.Middleware(mustNotRun), onBothShards("placed")...), 0)
			})
		}
	}
}

func TestTheLettersOfPurgedAndForgottenEventsAreErasedOnAllShards(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")

	for _, payload := range []string{"placed", "paid"} {
		require.Equal(t, "failures", deliver(t, s.ib.Middleware(s.charge), onBothShards(payload)...), 0)
	}

	known, err := s.ib.Forget(t.Context(), inbox.Event{Consumer: "billing", Source: "orders", ID: "low"})
	require.OK(t, err)

	purged, err := s.ib.Purge(t.Context(), 0)
	require.OK(t, err)
	require.Equal(t, "forgotten, purged and letters", fmt.Sprint(known, purged, len(testdb.Dead(t, s.ib))), "true 1 2")

	_, err = s.ib.Erase(t.Context(), keysOfBothShards()...)
	require.OK(t, err)
	require.Equal(t, "letters", len(testdb.Dead(t, s.ib)), 0)
}
