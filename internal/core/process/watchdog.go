package process

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
)

// watch makes the watchdog count only the time in w.Run until stop is called. A run that the inbox repeats gets its time
// back. A run that outlasts the watchdog fails, whatever it returns.
func (w *Work) watch(b *Batches) (stop func()) {
	dog, run := w.Attempt.Watchdog, w.Run
	left := dog.Pause()

	w.Run = func(ctx context.Context, t *Tx) (outputs []*message.Message, err error) {
		dog.ResumeWith(left)

		defer func() {
			dog.Pause()

			if late := dog.Err(); late != nil {
				err = late
			}
		}()

		return run(ctx, t)
	}

	stopAbandoning := context.AfterFunc(dog.Context(), func() {
		if b != nil {
			b.abandon(w)
		}
	})

	return func() {
		stopAbandoning()
		dog.Resume()
	}
}

// TimeoutErr returns an error if the handler's time is used up.
func (w *Work) TimeoutErr() error { return w.Attempt.Watchdog.Err() }

// txContext returns the context for the event's own transaction. Only the watchdog cancels it.
func (w *Work) txContext() context.Context {
	values := context.WithoutCancel(w.Context)
	if w.Attempt.Watchdog == nil {
		return values
	}

	return Values{Context: w.Attempt.Watchdog.Context(), Of: values}
}
