package console_test

import (
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
)

// bury stores a dead letter of the consumer mailer, and returns its key.
func (s *site) bury(t *testing.T, id, payload string) inbox.Key {
	t.Helper()
	s.failMessage(t, "mailer", true, errors.New("no such domain"), message.NewMessage(id, []byte(payload)))

	return inbox.KeyOf(inbox.Event{Consumer: "mailer", Source: "orders", ID: id})
}

func (s *site) entry(t *testing.T, key inbox.Key) (found inbox.Entry) {
	t.Helper()

	for e, err := range s.Entries(t.Context(), inbox.Filter{Keys: []inbox.Key{key}}) {
		requireOK(t, err)

		found = e
	}

	return found
}

// expect sends a GET request, or a POST request if there is a form, and checks the status.
func (s *site) expect(t *testing.T, want int, path string, form url.Values) string {
	t.Helper()

	method := http.MethodGet
	if form != nil {
		method = http.MethodPost
	}

	status, page, _ := s.request(t, method, path, form, mayChange.Clone())
	if status != want {
		t.Fatalf("%s: status %d, want %d\n%s", path, status, want, page)
	}

	return page
}

func (s *site) editForm(t *testing.T, key inbox.Key, text string) url.Values {
	t.Helper()

	return url.Values{"key": {key.String()}, "revision": {s.entry(t, key).Revision}, "payload": {text}}
}

func everybody(*http.Request) bool { return true }

func requireLacks(t testing.TB, text string, words ...string) {
	t.Helper()

	for _, word := range words {
		if strings.Contains(text, word) {
			t.Fatalf("unexpected %q in\n%s", word, text)
		}
	}
}

func TestEditChangesOnlyTheEditedBytes(t *testing.T) {
	t.Parallel()

	textarea := regexp.MustCompile(`(?s)<textarea[^>]*>\n?(.*)</textarea>`)

	for _, payload := range []string{
		`{"to":"typo", "cents":12345678901234567890,"note":"\u00e9\n"}`,
		`{"to":"typo <&>","cents":1.10,"list":[{},12345678901234567890],"to":"a  \/"}`,
		"\n\ntypo\n\tline \n",
		"\r\ntypo\r\nline\r\n",
		"typo </textarea> &amp; + é\u00a0日本",
	} {
		s := open(t, console.WithAuthorizeEdit(everybody))
		key := s.bury(t, "e1", payload)
		shown := html.UnescapeString(textarea.FindStringSubmatch(s.page(t, "edit?key="+key.String()))[1])
		sent := strings.NewReplacer("typo", "fixed", "\r\n", "\r\n", "\n", "\r\n").Replace(shown)
		requireHas(t, s.expect(t, http.StatusOK, "requeue-edited", s.editForm(t, key, sent)), "1 event edited and requeued.", "Edited and requeued")

		if e := s.entry(t, key); string(e.Message.Payload) != strings.Replace(payload, "typo", "fixed", 1) || string(e.Original.Payload) != payload {
			t.Errorf("%q became %q, with the original %q", payload, e.Message.Payload, e.Original.Payload)
		}
	}
}

func TestPayloadsThatABrowserWouldCorruptAreNotEditable(t *testing.T) {
	t.Parallel()

	s := open(t, console.WithAuthorizeEdit(everybody))

	for i, payload := range []string{"caf\xe9", "a\x00b", "a\rb", "a\r\nb\n", "\ufeff{}", "a\u202eb", strings.Repeat("x", 100_001)} {
		key := s.bury(t, fmt.Sprint("e", i), payload)
		page := s.page(t, "edit?key="+key.String())
		requireHas(t, page, "inbox edit "+key.String())
		requireLacks(t, page, "<textarea")
		s.expect(t, http.StatusUnprocessableEntity, "requeue-edited", s.editForm(t, key, "new"))
	}
}

func TestARefusedEditReturnsTheText(t *testing.T) {
	t.Parallel()

	s := open(t, console.WithAuthorizeEdit(everybody))
	key := s.bury(t, "e1", "[1]")

	for text, want := range map[string]string{"[1]": "unchanged", "": "empty", "[2,]": "line 1, column 4", "[\"\u200b\"]": `\u200b`} {
		requireHas(t, s.expect(t, http.StatusUnprocessableEntity, "requeue-edited", s.editForm(t, key, text)), want, "<textarea")
	}

	stale := s.editForm(t, key, "[4711]")
	stale.Set("revision", "older")
	requireHas(t, s.expect(t, http.StatusConflict, "requeue-edited", stale), "has changed", "[4711]")

	forced := s.editForm(t, key, "not JSON")
	forced.Set("force", "on")
	s.expect(t, http.StatusOK, "requeue-edited", forced)
	s.expect(t, http.StatusConflict, "requeue-edited", forced)
}

func TestAFailedEditReturnsTheForm(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct{ damage, repair string }{
		"reading": {`ALTER TABLE inbox_payloads RENAME TO away`, `ALTER TABLE away RENAME TO inbox_payloads`},
		"writing": {`CREATE TRIGGER full BEFORE UPDATE ON inbox_payloads BEGIN SELECT RAISE(ABORT, 'disk is full'); END`, `DROP TRIGGER full`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := open(t, console.WithAuthorizeEdit(everybody))
			form := s.editForm(t, s.bury(t, "e1", "[1]"), "[4711]")
			form.Set("reason", "a typo")
			form.Set("submission", "the same")

			_, err := s.db.ExecContext(t.Context(), c.damage)
			requireOK(t, err)
			requireHas(t, s.expect(t, http.StatusServiceUnavailable, "requeue-edited", form),
				"The database request failed", "[4711]</textarea>", `value="a typo"`, form.Get("revision"))

			_, err = s.db.ExecContext(t.Context(), c.repair)
			requireOK(t, err)
			requireHas(t, s.expect(t, http.StatusOK, "requeue-edited", form), "1 event edited and requeued.")
		})
	}
}

func TestAHandledEventIsNeitherEditedNorCancelled(t *testing.T) {
	t.Parallel()

	s := open(t, console.WithAuthorizeEdit(everybody), console.WithAuthorizeCancel(everybody))
	dead := s.bury(t, "e1", "[1]")
	s.fail(t, "billing", false, errors.New("broker is down"), "e1")

	// A handled event keeps its message while its outputs are unpublished.
	_, err := s.db.ExecContext(t.Context(), `UPDATE inbox SET processed_at = received_at`)
	requireOK(t, err)

	for _, path := range []string{"event?id=e1", "search"} {
		page := s.expect(t, http.StatusOK, path, nil)
		requireHas(t, page, "billing", `action="requeue"`)
		requireLacks(t, page, "Edit…", `action="cancel"`)
	}

	requireHas(t, s.expect(t, http.StatusConflict, "edit?key="+dead.String(), nil), "Its handler has succeeded")
	requireHas(t, s.expect(t, http.StatusConflict, "requeue-edited", s.editForm(t, dead, "[4711]")), "Its handler has succeeded", "[4711]")
}
