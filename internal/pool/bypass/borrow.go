package bypass

import (
	"context"
	"errors"
	"fmt"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/store/gate"
)

// The reasons why a statement stops waiting for a connection.
var (
	errHeldByHandlers = errors.New("handlers hold all connections")
	errGivingWay      = errors.New("the pool is stuck, and the handler gives its connection to another handler")
)

// starvedChecks is how many checks in a row must find that no connection will become free.
const starvedChecks = 3

// Pool is the pool that a statement takes its connection from.
type Pool struct {
	Size    int // 0 means no limit
	Connect func(ctx context.Context) error

	// IsExhausted reports whether all connections have stayed in use since its previous call. Set it if the handlers'
	// transactions might use another pool, as with pgx. If it is nil, Borrow assumes that they use this pool.
	IsExhausted func() bool
}

// Borrow takes a connection from a pool. The caller calls giveBack when it has returned the connection.
//
// While it waits, Borrow checks the pool periodically, and stops waiting in two cases:
//
//   - Handlers keep holding the whole pool, so no connection will become free. The statement fails.
//   - The pool is stuck for another reason. Its other users may be waiting for the handlers, as a subscriber of
//     watermill-sql does. So the handler gives way: it is rolled back and repeated. It goes on waiting instead if it is
//     the only handler, if the pool is too small to share, or if part of its work may be committed.
func (s *Statement) Borrow(ctx context.Context, pool Pool) (giveBack func(), err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	s.waiting.Store(true)

	heldChecks := 0  // checks in a row that found the whole pool held by handlers
	stuckChecks := 0 // checks in a row that found the pool stuck, whoever holds it
	isStuck := s.DB.WatchPool()
	stop := call.Every(s.DB.Timing.Bypass, func() bool {
		exhausted := pool.IsExhausted == nil || pool.IsExhausted()
		kept, anyComing := s.countConnections()
		handlersHoldAll := exhausted && pool.Size > 0 && kept >= pool.Size

		heldChecks = extendSeries(heldChecks, handlersHoldAll && !anyComing)
		stuckChecks = extendSeries(stuckChecks, isStuck() && !anyComing)

		switch {
		case heldChecks >= starvedChecks:
			cancel(errHeldByHandlers)
		case stuckChecks >= starvedChecks && s.Session.CanGiveWay():
			lowered := s.DB.AdmitFewerHandlers()
			if lowered {
				cancel(errGivingWay)
			}
		}

		return ctx.Err() == nil
	})

	err = pool.Connect(ctx)

	stop()
	s.waiting.Store(false)

	switch cause := context.Cause(ctx); {
	case err == nil:
		s.borrowed.Add(1)

		return func() { s.borrowed.Add(-1) }, nil
	case errors.Is(cause, errHeldByHandlers):
		neededSize := max(pool.Size+1, gate.SmallestSharedPool)
		problem := fmt.Sprintf("gets no connection, because handlers hold the whole pool of %d", pool.Size)
		fix := fmt.Sprintf("pass msg.Context(), or, if it only reads, raise SetMaxOpenConns to %d or more "+
			"(on a pgx pool, MaxConns)", neededSize)

		return nil, s.fail(problem, fix)
	case errors.Is(cause, errGivingWay):
		return nil, s.giveWay(pool.Size)
	default:
		return nil, err
	}
}

// giveWay makes the inbox repeat the handler. It logs only a notice, because correct code can need a second connection
// too.
func (s *Statement) giveWay(size int) error {
	site := CallSite()
	err := fmt.Errorf("inbox: the statement at %s runs outside the handler's transaction, and gets no connection "+
		"of the pool of %d", site, size)

	s.Session.GiveWay(err)
	s.Advice.NoteOnce(advice.RepeatedHandler, s.Event.Identity(), "the statement at "+site+" got no second connection")

	return err
}

// extendSeries returns the length of a series of checks after a further check.
func extendSeries(series int, found bool) int {
	if !found {
		return 0
	}

	return series + 1
}

// countConnections counts the pool's connections that no handler can give back before it gets another connection: the
// connection of each transaction, and the borrowed connections of waiting handlers. anyComing reports whether another
// handler is using a second connection, which it will give back.
func (h *Handler) countConnections() (kept int, anyComing bool) {
	for other := range running.all() {
		if !other.DB.Gate.Is(h.DB.Gate) {
			continue
		}

		kept++

		if borrowed := int(other.borrowed.Load()); other.waiting.Load() {
			kept += borrowed
		} else if borrowed > 0 {
			anyComing = true
		}
	}

	return kept, anyComing
}
