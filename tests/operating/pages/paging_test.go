package pages_test

import (
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// withDeadLetters returns a console whose dead letters are a second apart, with event-1 as the newest. The first 1,000, which fill
// a page, have the error "timeout", and the others "declined".
func withDeadLetters(t *testing.T, letters int) (http.Handler, *testdb.DB) {
	t.Helper()

	db := testdb.Open(t, testdb.PGX)
	handler := open(t, db.New(t), console.WithAuthorize(anybody))

	db.Exec(t, `INSERT INTO `+db.Table("inbox")+` (key, consumer, source, event_id, event_type)
		SELECT md5(i::text)::uuid, 'mailer', 'orders', 'event-' || i, '' FROM generate_series(1, $1::int) AS i`, letters)
	db.Exec(t, `INSERT INTO `+db.Table("inbox_payloads")+` (key, queue, attempts, dead_at, last_error, message)
		SELECT md5(i::text)::uuid, md5('')::uuid, 1, now() - i * interval '1 second', CASE WHEN i <= 1000 THEN 'timeout' ELSE 'declined' END, ''
		FROM generate_series(1, $1::int) AS i`, letters)

	return handler, db
}

// findAll returns the first group of each match in a page.
func findAll(page, pattern string) (found []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(page, -1) {
		found = append(found, html.UnescapeString(match[1]))
	}

	return found
}

// follow opens the only link of a page that starts with prefix.
func follow(t *testing.T, handler http.Handler, page, prefix string) string {
	t.Helper()

	links := findAll(page, `href="(`+regexp.QuoteMeta(prefix)+`[^"]+)"`)
	require.Equal(t, "links to "+prefix, len(links), 1)

	return get(handler, links[0])
}

// formOf returns the hidden fields of a page's first form with this action.
func formOf(page, action string) url.Values {
	_, form, _ := strings.Cut(page, `action="`+action+`">`)
	form, _, _ = strings.Cut(form, "</form>")

	fields := url.Values{}
	for _, name := range findAll(form, `type="hidden" name="([\w-]+)"`) {
		fields[name] = findAll(form, `name="`+name+`" value="([^"]+)"`)
	}

	return fields
}

func post(handler http.Handler, action string, fields url.Values) *httptest.ResponseRecorder {
	request := httptest.NewRequest(http.MethodPost, "/"+action, strings.NewReader(fields.Encode()))
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")

	response := httptest.NewRecorder()
	handler.ServeHTTP(response, request)

	return response
}

// submitOutdated sends a form that must be refused, and returns the keys of the events to which the refusal links.
func submitOutdated(t *testing.T, handler http.Handler, action string, fields url.Values) []string {
	t.Helper()

	response := post(handler, action, fields)
	require.Equal(t, "status", response.Code, http.StatusConflict)

	return findAll(response.Body.String(), `href="event\?id=([^"]+)"`)
}

// submit sends a form, and returns the URL of the next page, which has the number of changed events.
func submit(t *testing.T, handler http.Handler, action string, fields url.Values) string {
	t.Helper()

	response := post(handler, action, fields)
	require.Equal(t, "status", response.Code, http.StatusSeeOther)

	return response.Header().Get("Location")
}

const (
	olderPage  = "dead?before="
	groupSizes = `<p class="count">([^<]+)`
)

func TestTheSecondPageOfDeadLettersContinuesTheFirst(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	handler, _ := withDeadLetters(t, 1003)

	first := get(handler, "dead")
	require.Equal(t, "groups of the first page", findAll(first, groupSizes), []string{"1,000"})

	second := follow(t, handler, first, olderPage)
	require.Equal(t, "groups of the second page", findAll(second, groupSizes), []string{"3"})
	require.Equal(t, "total of the second page", findAll(second, `(\d+) dead letters up to \d`), []string{"3"})
	require.Equal(t, "a third page", strings.Contains(second, olderPage), false)

	group := follow(t, handler, second, "dead?group=")
	require.Equal(t, "events", findAll(group, `>(event-\d+)<`), []string{"event-1001", "event-1002", "event-1003"})
}

func TestDeadLettersThatJustFillAPageHaveNoSecondPage(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	handler, _ := withDeadLetters(t, 1000)

	page := get(handler, "dead")
	require.Equal(t, "a second page", strings.Contains(page, olderPage), false)
	require.Equal(t, "total", findAll(page, `([\d,]+) in total`), []string{"1,000"})
}

func TestAButtonOnTheSecondPageLeavesTheDeadLettersOfTheFirst(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	handler, db := withDeadLetters(t, 1003)
	db.Exec(t, `UPDATE `+db.Table("inbox_payloads")+` SET last_error = 'timeout'`) // one group on both pages

	second := follow(t, handler, get(handler, "dead"), olderPage)
	submit(t, handler, "discard", formOf(second, "discard"))

	left := get(handler, "dead")
	require.Equal(t, "total", findAll(left, `([\d,]+) in total`), []string{"1,000"})
	require.Equal(t, "the newest is left", strings.Contains(follow(t, handler, left, "dead?group="), ">event-1<"), true)
}
