package console_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
)

func TestEachDestructiveActionNeedsItsOwnPermission(t *testing.T) {
	t.Parallel()

	for granted, opt := range map[string]console.Option{
		"":               console.WithAuthorize(everybody),
		"requeue-edited": console.WithAuthorizeEdit(everybody),
		"cancel":         console.WithAuthorizeCancel(everybody),
		"erase":          console.WithAuthorizeErase(everybody),
	} {
		s := open(t, opt)
		dead := s.bury(t, "e1", "old")
		s.fail(t, "billing", false, errors.New("provider is down"), "e1")

		waiting := inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: "e1"})
		page := s.expect(t, http.StatusOK, "event?id=e1", nil)

		for _, c := range []struct {
			action, button string
			key            inbox.Key
		}{{"requeue-edited", "Edit…", dead}, {"cancel", "Cancel event…", waiting}, {"erase", "Erase…", dead}} {
			allowed, status := c.action == granted, http.StatusForbidden
			if allowed {
				status = http.StatusOK
			}

			before := s.entry(t, c.key).State
			form := s.editForm(t, c.key, "new")

			if allowed && c.action != "requeue-edited" {
				form = s.form(t, "event?id="+c.key.String(), c.action)
			}

			s.expect(t, status, c.action, form)

			if changed, shown := s.entry(t, c.key).State != before, strings.Contains(page, c.button); changed != allowed || shown != allowed {
				t.Errorf("%s with the permission for %q: changed %t, button shown %t", c.action, granted, changed, shown)
			}
		}
	}
}

func TestRestrictedPayloadsAreNeitherShownNorSearchable(t *testing.T) {
	t.Parallel()

	s := open(t, console.WithAuthorizeEdit(everybody), console.WithAuthorizePayloads(func(*http.Request) bool { return false }))
	key, edited := s.bury(t, "e1", "secret"), s.bury(t, "e2", "secret")
	requireOK(t, s.RequeueEdited(t.Context(), edited, s.entry(t, edited).Revision, []byte("new secret")))

	for _, path := range []string{"search?payload=secret", "search?payload=wrong", "event?id=e1&payload=1", "edit?key=" + key.String()} {
		s.expect(t, http.StatusForbidden, path, nil)
	}

	s.expect(t, http.StatusForbidden, "requeue-edited", s.editForm(t, key, "secret"))

	for _, path := range []string{"dead", "search?error=domain", "event?id=e1", "event?id=e2"} {
		page := s.page(t, path)
		requireHas(t, page, "no such domain")
		requireLacks(t, page, "secret", "payload", s.entry(t, key).Revision)
	}
}

func TestPayloadsNeedSomePermission(t *testing.T) {
	t.Parallel()

	s := open(t)
	s.bury(t, "e1", "secret")

	nobody := func(*http.Request) bool { return false }

	for name, c := range map[string]struct {
		opts  []console.Option
		reads bool
	}{
		"no option":       {nil, false},
		"denied":          {[]console.Option{console.WithAuthorize(nobody), console.WithAuthorizeEdit(nobody)}, false},
		"change":          {[]console.Option{console.WithAuthorize(everybody)}, true},
		"edit":            {[]console.Option{console.WithAuthorizeEdit(everybody)}, true},
		"cancel":          {[]console.Option{console.WithAuthorizeCancel(everybody)}, true},
		"erase":           {[]console.Option{console.WithAuthorizeErase(everybody)}, true},
		"payloads":        {[]console.Option{console.WithAuthorizePayloads(everybody)}, true},
		"payloads denied": {[]console.Option{console.WithAuthorize(everybody), console.WithAuthorizePayloads(nobody)}, false},
	} {
		pages, err := console.New(s.Inbox, c.opts...)
		requireOK(t, err)

		for _, path := range []string{"/event?id=e1&payload=1", "/search?payload=secret"} {
			w := httptest.NewRecorder()
			pages.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))

			if reads := strings.Contains(w.Body.String(), "secret"); reads != c.reads {
				t.Errorf("%s: %s shows the payload: %t", name, path, reads)
			}
		}
	}
}
