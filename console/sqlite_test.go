package console_test

import (
	"errors"
	"testing"
)

func TestPagesAnswerWhileAHandlerHoldsTheWriteLock(t *testing.T) {
	t.Parallel()

	s := open(t)
	s.fail(t, "billing", true, errors.New("no such customer"), "order-1")

	tx, err := s.db.BeginTx(t.Context(), nil) // the DSN has _txlock=immediate
	requireOK(t, err)

	defer func() { requireOK(t, tx.Rollback()) }()

	for _, path := range []string{"", "consumer?name=billing", "dead", "event?id=order-1", "search?error=customer"} {
		requireHas(t, s.page(t, path), "billing")
	}
}
