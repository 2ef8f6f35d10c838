package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// noAnswer is the problem of a request that has reached its time limit.
func noAnswer(limit time.Duration) problem {
	return problem{
		http.StatusServiceUnavailable, "The database request failed",
		fmt.Sprintf("The database has not answered within %.0f s. A table may be locked, "+
			"or the server may be frozen or overloaded; the command inbox status names the cause.", limit.Seconds()),
	}
}

// limitAction returns a context that ends after a minute without progress, so that a long action is not cut off.
func limitAction(ctx context.Context) (context.Context, context.CancelFunc) {
	limit := 6 * bridge.Patience(ctx)

	cause := noAnswer(limit)
	cause.Text += " The change may have been made, so check before you repeat it."

	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(limit, func() { cancel(cause) })
	ctx = bridge.WithProgress(ctx, func() { timer.Reset(limit) })

	return ctx, func() {
		timer.Stop()
		cancel(nil)
	}
}

// explainTimeout replaces the error of an action that has reached its time limit, because drivers report only a
// cancelled statement or a closed connection.
func explainTimeout(ctx context.Context, err error) error {
	if err == nil || errors.As(err, new(*refusedEdit)) { // a refused edit has its explanation, and the user's text
		return err
	}

	if timeout, ok := errors.AsType[problem](context.Cause(ctx)); ok {
		return timeout
	}

	return err
}
