package console_test

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
)

func TestAnEventThatWasGivenUpIsNotGreen(t *testing.T) {
	t.Parallel()

	s := open(t, console.WithAuthorizeErase(everybody), console.WithUser(func(*http.Request) string { return "<ann>" }))
	s.fail(t, "billing", true, errors.New("card declined"), "e1")

	form := s.form(t, "event?id=e1", "discard")
	form.Set("reason", strings.Repeat("x", inbox.MaxReason+1))
	s.expect(t, http.StatusBadRequest, "discard", form)

	form.Set("reason", "paid <b>in cash")
	page := s.expect(t, http.StatusOK, "discard", form)
	requireHas(t, page, `"state resolved">discarded`, "by &lt;ann&gt;", "paid &lt;b&gt;in cash", "card declined")
	requireLacks(t, page, "state processed", `class="good"`)

	page = s.click(t, "event?id=e1", "erase")
	requireHas(t, page, `"state resolved">discarded`, "<b>erased</b>")
	requireLacks(t, page, "card declined")
}

func TestFormsBehindAProxyThatReplacesTheHost(t *testing.T) {
	t.Parallel()

	s := open(t, console.WithTrustedOrigins("http://ops.example.com"))

	for origin, want := range map[string]int{"http://ops.example.com": http.StatusOK, "http://other.example.com": http.StatusForbidden} {
		header := mayChange.Clone()
		header.Set("Origin", origin)

		status, page, _ := s.request(t, http.MethodPost, "pause", url.Values{"consumer": {"billing"}}, header)
		if status != want || (want == http.StatusForbidden) != strings.Contains(page, "WithTrustedOrigins") {
			t.Errorf("%s: status %d, want %d\n%s", origin, status, want, page)
		}
	}

	if _, err := console.New(s.Inbox, console.WithTrustedOrigins("ops.example.com")); err == nil || !strings.Contains(err.Error(), "WithTrustedOrigins") {
		t.Errorf("an origin without a scheme: got %v", err)
	}
}

func TestAnEditNamesItsUser(t *testing.T) {
	t.Parallel()

	s := open(t, console.WithAuthorizeEdit(everybody), console.WithUser(func(*http.Request) string { return "<ann>" }))
	key := s.bury(t, "e1", "4900")

	form := s.editForm(t, key, "4900")
	form.Set("reason", "<b>typo")
	requireHas(t, s.expect(t, http.StatusUnprocessableEntity, "requeue-edited", form), `value="&lt;b&gt;typo"`)

	form.Set("payload", "49")
	requireHas(t, s.expect(t, http.StatusOK, "requeue-edited", form), "by &lt;ann&gt;", "&lt;b&gt;typo")
}

func TestAPauseNamesItsUser(t *testing.T) {
	t.Parallel()

	s := open(t, console.WithUser(func(*http.Request) string { return "<ann>" }))
	s.bury(t, "e1", "")
	requireHas(t, s.expect(t, http.StatusOK, "pause", url.Values{"consumer": {"billing"}}), "by &lt;ann&gt;")
}
