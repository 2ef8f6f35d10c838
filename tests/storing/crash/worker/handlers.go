package worker

import (
	"context"
	"database/sql"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// handlers are the consumers. The payload of a message is the name of its event.
type handlers struct {
	db       *testdb.DB
	trouble  int
	released chan struct{}
	release  func()

	mu     sync.Mutex
	random *rand.Rand
}

// sameTx is the name of the handler whose messages are not stored before it has failed.
const sameTx = "same"

func newHandlers(db *testdb.DB, spec Spec) *handlers {
	released := make(chan struct{})

	return &handlers{
		db:       db,
		trouble:  spec.Trouble,
		released: released,
		release:  sync.OnceFunc(func() { close(released) }),
		random:   rand.New(rand.NewPCG(spec.Seed, 0)),
	}
}

func (h *handlers) named(name string) message.NoPublishHandlerFunc {
	handle := map[string]func(msg *message.Message) error{
		"once":  h.writeOnce,
		"plain": h.writePlain,
		sameTx:  h.writeSameTx,
		"hold":  h.hold,
		"gate":  h.gate,
	}[name]

	return func(msg *message.Message) error {
		tell(name, "called")

		ctx := msg.Context()
		err := handle(msg)

		switch {
		case errors.Is(err, inbox.ErrLeaseLost), errors.Is(context.Cause(ctx), inbox.ErrLeaseLost):
			tell(name, "lost")
		case err != nil:
			tell(name, "failed")
		default:
			tell(name, "done")
		}

		return err
	}
}

var errTrouble = errors.New("trouble")

// write writes the effect of an event to a table.
func (h *handlers) write(ctx context.Context, target testdb.Execer, table string, msg *message.Message) error {
	_, err := target.ExecContext(ctx, h.db.Bind("INSERT INTO "+h.db.Table(table)+" (event) VALUES ($1)"), string(msg.Payload))

	return err
}

// writeOnce writes its effect in InTx, which also completes the message. It may fail before, in or after the
// transaction.
func (h *handlers) writeOnce(msg *message.Message) error {
	if err := h.work(msg.Context()); err != nil {
		return err
	}

	err := inbox.InTx(msg.Context(), func(tx *sql.Tx) error {
		if err := h.write(msg.Context(), tx, "once", msg); err != nil {
			return err
		}

		return h.work(msg.Context())
	})
	if err != nil {
		return err
	}

	return h.fail()
}

// writeSameTx writes its effect in the transaction of the middleware.
func (h *handlers) writeSameTx(msg *message.Message) error {
	if err := h.work(msg.Context()); err != nil {
		return err
	}

	tx, _ := inbox.TxFromContext(msg.Context())
	if err := h.write(msg.Context(), tx, sameTx, msg); err != nil {
		return err
	}

	return h.fail()
}

// writePlain writes its effect without a transaction, so the effect stays even if the handler fails afterwards.
func (h *handlers) writePlain(msg *message.Message) error {
	if err := h.work(msg.Context()); err != nil {
		return err
	}

	if err := h.write(context.WithoutCancel(msg.Context()), h.db, "plain", msg); err != nil {
		return err
	}

	return h.fail()
}

// hold waits until it is released, and then writes its effect if the message's lease was not lost.
func (h *handlers) hold(msg *message.Message) error {
	if err := h.gate(msg); err != nil {
		return err
	}

	return h.writeOnce(msg)
}

// gate waits until it is released. It does not use the database.
func (h *handlers) gate(msg *message.Message) error {
	select {
	case <-h.released:
		return nil
	case <-msg.Context().Done():
		return context.Cause(msg.Context())
	}
}

// work sometimes takes a while, and may fail.
func (h *handlers) work(ctx context.Context) error {
	if h.trouble == 0 {
		return nil
	}

	if h.chance(100) {
		select {
		case <-time.After(time.Duration(h.number(50)) * time.Millisecond):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}

	return h.fail()
}

// fail returns an error or panics in a share of its calls, at random.
func (h *handlers) fail() error {
	if !h.chance(h.trouble) {
		return nil
	}

	if h.chance(200) {
		panic(errTrouble)
	}

	return errTrouble
}

func (h *handlers) chance(of1000 int) bool { return h.number(1000) < of1000 }

func (h *handlers) number(below int) int {
	h.mu.Lock()
	defer h.mu.Unlock()

	return h.random.IntN(below)
}
