package cli_test

import (
	"bufio"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestConsole(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, allDialects, "serves the pages at a secret address until it is interrupted", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		s.bury(t, "e1")

		address := s.serveConsole(t)
		status, page := get(t, address+"dead")
		require.Equal(t, "status", status, http.StatusOK)
		require.Contains(t, page, "no such customer", "inbox in ")
		require.Lacks(t, page, "<button class=") // without --write

		if mysql := regexp.MustCompile(`@tcp\((.*)\)/(.*)\?`).FindStringSubmatch(db.DSN); mysql != nil {
			require.Contains(t, page, "in "+mysql[2]+" at "+mysql[1])
		}

		_, page = get(t, address+"event?id=e1&payload=1")
		require.Contains(t, page, "<h2>Payload</h2>")

		host, _, _ := strings.Cut(strings.TrimPrefix(address, "http://"), "/")
		status, _ = get(t, "http://"+host+"/dead")
		require.Equal(t, "status without the secret", status, http.StatusNotFound)
	})
}

func TestConsoleFlagsGrantOnlyTheirPermissions(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, testdb.SQLite))

	for flags, want := range map[string][]string{
		"":                   nil,
		"--write":            {"requeue", "discard", "pause", "resume"},
		"--allow=edit":       {"requeue-edited"},
		"--allow=cancel":     {"cancel"},
		"--allow=erase":      {"erase"},
		"--allow=edit,erase": {"requeue-edited", "erase"},
	} {
		var granted []string

		address := s.serveConsole(t, strings.Fields(flags)...)

		for _, action := range []string{"requeue", "discard", "pause", "resume", "requeue-edited", "cancel", "erase"} {
			response, err := http.PostForm(address+action, nil)
			require.OK(t, err)
			require.OK(t, response.Body.Close())

			if response.StatusCode != http.StatusForbidden {
				require.Equal(t, "status of an empty form for "+action, response.StatusCode, http.StatusBadRequest)
				granted = append(granted, action)
			}
		}

		require.Equal(t, "actions with "+flags, granted, want)
	}
}

// serveConsole runs inbox console until the test ends, and returns its URL.
func (s *station) serveConsole(t testing.TB, flags ...string) string {
	t.Helper()

	c := s.command(append([]string{"console", "--listen=localhost:0"}, flags...)...)
	out, err := c.StdoutPipe()
	require.OK(t, err)
	require.OK(t, c.Start())
	t.Cleanup(func() {
		require.OK(t, c.Process.Signal(os.Interrupt))
		require.OK(t, c.Wait())
	})

	line, err := bufio.NewReader(out).ReadString('\n')
	require.OK(t, err)

	return strings.TrimSpace(line)
}

func get(t testing.TB, address string) (status int, page string) {
	t.Helper()

	response, err := http.Get(address)
	require.OK(t, err)
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	require.OK(t, err)

	return response.StatusCode, string(text)
}

func TestPause(t *testing.T) {
	t.Parallel()
	testdb.ForEach(t, pgxAndSQLite, "is shown by status until the consumer is resumed", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)

		_, complaint := s.run(t, negative, "resume", "billing")
		requireLine(t, complaint, `"billing" is not paused`)

		out, complaint := s.run(t, done, "pause", "billing")
		requireLine(t, out, "paused")
		requireLine(t, complaint, `no consumer "billing" is known`)
		out, _ = s.run(t, done, "status")
		require.Contains(t, out, "billing is paused: inbox resume billing")
		out, _ = s.run(t, done, "resume", "billing")
		requireLine(t, out, "resumed")

		out, _ = s.run(t, done, "status")
		require.Lacks(t, out, "paused")
	})
}

func anybody(*http.Request) bool { return true }

// pages returns the station's console.
func (s *station) pages(t testing.TB, opts ...console.Option) http.Handler {
	t.Helper()

	pages, err := console.New(s.ib, opts...)
	require.OK(t, err)

	return pages
}

// send sends a request with an encoded form, which may be empty.
func send(pages http.Handler, method, path, form string) *httptest.ResponseRecorder {
	request := httptest.NewRequest(method, path, strings.NewReader(form))
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")

	response := httptest.NewRecorder()
	pages.ServeHTTP(response, request)

	return response
}

// keysField returns the field of a page's first form that has its events and their state, encoded for a request.
func keysField(page string) string {
	_, value, _ := strings.Cut(page, `name="keys" value="`)
	value, _, _ = strings.Cut(value, `"`)

	return "keys=" + strings.ReplaceAll(value, " ", "+")
}
