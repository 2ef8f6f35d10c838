package process

import "context"

// Interruptible returns a context for the handler that ends when the transaction is doomed. That stops a repository which
// retries every error until its context ends.
func (t *Tx) Interruptible(parent context.Context) context.Context {
	ctx, cancel := context.WithCancelCause(parent)
	t.transaction.session.SetInterrupt(cancel)

	if parent.Done() != nil && !t.transaction.tx.Batch { // the context of a batch ends by itself
		t.Work.interrupts = append(t.Work.interrupts, cancel)
	}

	return ctx
}

// EndContexts ends the contexts of [Tx.Interruptible], which a long-lived parent would otherwise keep. It follows the
// functions of AfterCommit, since they may have captured the handler's context.
func (w *Work) EndContexts() {
	for _, cancel := range w.interrupts {
		cancel(nil)
	}
}
