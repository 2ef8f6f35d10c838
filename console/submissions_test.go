package console_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/console"
)

func TestARepeatedFormGetsTheResultOfTheAbandonedRequest(t *testing.T) {
	t.Parallel()

	s := open(t)
	form := s.form(t, "event?id="+s.bury(t, "e1", "order").String(), "discard")

	pages, err := console.New(s.Inbox, console.WithAuthorize(everybody))
	requireOK(t, err)

	discard := func(ctx context.Context, submission string) string {
		form.Set("submission", submission)
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/discard", strings.NewReader(form.Encode()))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")

		w := httptest.NewRecorder()
		pages.ServeHTTP(w, r)

		return w.Header().Get("Location") + w.Body.String()
	}

	abandoned, cancel := context.WithCancel(t.Context())
	cancel()

	requireHas(t, discard(abandoned, "first"), "discarded=1")
	requireHas(t, discard(t.Context(), "first"), "discarded=1")
	requireHas(t, discard(t.Context(), "of another page"), "has changed nothing", "the first click may have made the change")
}

func TestAnEventsPageHasNoFormsWhileItReloads(t *testing.T) {
	t.Parallel()

	s := open(t, console.WithAuthorizeErase(everybody))
	still := "event?id=" + s.bury(t, "e1", "order").String()

	page := s.click(t, still, "requeue")
	requireHas(t, page, `http-equiv="refresh"`, `href="`+still+`">Stop it to make changes`)
	requireLacks(t, page, `name="reason"`)
	requireHas(t, s.page(t, still), `name="reason"`)
}

func TestAFormIsRefusedAfterItsResultWasShown(t *testing.T) {
	t.Parallel()

	s := open(t, console.WithAuthorizeEdit(everybody))
	key := s.bury(t, "e1", "[1]")

	edit := s.form(t, "edit?key="+key.String(), "requeue-edited")
	edit.Set("payload", "[2]")
	s.expect(t, http.StatusOK, "requeue-edited", edit)
	requireHas(t, s.expect(t, http.StatusConflict, "requeue-edited", edit), `href="event?id=`+key.String())

	pause := s.form(t, "", "pause")
	s.expect(t, http.StatusOK, "pause", pause)
	s.expect(t, http.StatusConflict, "pause", pause)
}
