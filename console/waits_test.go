package console_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/watermill-inbox/inbox/console"
)

// detached is a hand-written context.WithoutCancel, which still reports its parent's deadline.
type detached struct{ context.Context }

func (detached) Done() <-chan struct{} { return nil }
func (detached) Err() error            { return nil }

func TestAnErrorDoesNotWaitForADetachedContext(t *testing.T) {
	t.Parallel()

	pages, err := console.New(open(t).Inbox, console.WithAuthorize(func(*http.Request) bool { return true }),
		console.WithAuthorizeEdit(func(*http.Request) bool { return true }))
	requireOK(t, err)

	synctest.Test(t, func(t *testing.T) {
		began := time.Now()

		expired, cancel := context.WithDeadline(t.Context(), began)
		defer cancel()

		for method, target := range map[string]string{http.MethodGet: "/edit?key=x", http.MethodPost: "/requeue?key=x"} {
			w := httptest.NewRecorder()
			pages.ServeHTTP(w, httptest.NewRequestWithContext(detached{expired}, method, target, nil))

			if waited := time.Since(began); w.Code != http.StatusBadRequest || waited > 0 {
				t.Errorf("%s: got status %d after %s, want 400 at once", target, w.Code, waited)
			}
		}
	})
}
