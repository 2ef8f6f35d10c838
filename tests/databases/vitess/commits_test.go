//go:build vitess

package vitess_test

import (
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// truncating returns a handler that commits implicitly. It then fails the first time, and charges later.
func (s *shardedService) truncating() message.HandlerFunc {
	var hasFailed atomic.Bool

	return func(msg *message.Message) ([]*message.Message, error) {
		if _, err := s.ib.DB().ExecContext(msg.Context(), "TRUNCATE "+s.charges); err != nil {
			return nil, err
		}

		if !hasFailed.Swap(true) {
			return nil, errDeclined
		}

		return s.chargeVia(viaDB)(msg)
	}
}

func TestAnEventComesAgainAfterAnImplicitCommitAndAFailure(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")
	handle := s.ib.Middleware(s.truncating())

	_, err := handle(order("e1", highCustomer))
	require.ErrorIs(t, err, errDeclined)

	_, err = handle(order("e1", highCustomer))
	require.OK(t, err)
	s.requireOnce(t, 1)
}

func TestASubscriberKeepsADeadLetterAfterAnImplicitCommitAndAFailure(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")
	s.consume(t, "billing", s.truncating()).Deliver(t, order("e1", highCustomer))
	s.awaitIdle(t)

	letters := testdb.Dead(t, s.ib)
	require.Equal(t, "dead letters", len(letters), 1)
	require.ErrorNames(t, errors.New(letters[0].LastError), "committed a part of its work")

	_, err := s.ib.Requeue(t.Context(), keysOf(letters)...)
	require.OK(t, err)
	s.awaitIdle(t)
	s.requireOnce(t, 1)
}

func TestMessagesSurviveAHandlersCommit(t *testing.T) {
	t.Parallel()

	s := newService(t, shop, "integer")
	handle := s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		tx, _ := inbox.TxFromContext(msg.Context())
		_, err := s.chargeVia(viaTx)(msg)

		return []*message.Message{message.NewMessage("invoice", nil)}, errors.Join(err, tx.Commit())
	})

	_, err := handle(order("e1", highCustomer))
	require.ErrorIs(t, err, sql.ErrTxDone)

	outputs, err := handle(order("e1", highCustomer))
	require.OK(t, err)
	require.Equal(t, "messages of the redelivery", len(outputs), 1)
	s.requireOnce(t, 1)
}
