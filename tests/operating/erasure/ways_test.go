package erasure_test

import (
	"bytes"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cmd/inbox/cli"
	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// ways erase an event or a letter. They return false if the tool has refused, or has offered no erasure.
var ways = map[string]func(s *service, key inbox.Key) bool{
	"Erase": func(s *service, key inbox.Key) bool {
		_, err := s.Inbox.Erase(s.t.Context(), key)
		require.OK(s.t, err)

		return true
	},
	"inbox erase KEY": func(s *service, key inbox.Key) bool { return s.runErase(key.String()) },
	"the console":     (*service).submitErase,
}

func (s *service) runErase(args ...string) bool {
	dsn := s.DSN
	if s.Engine.Dialect == inbox.SQLite {
		dsn = "sqlite:" + dsn
	}

	var output bytes.Buffer

	getenv := func(name string) string { return map[string]string{"INBOX_DSN": dsn}[name] }
	args = append([]string{"erase", "--yes", "--table", s.DB.Inbox()}, args...)
	code := cli.Run(s.t.Context(), args, getenv, strings.NewReader(""), &output, &output)
	s.t.Log(&output)

	return code == 0
}

var (
	eraseForm   = regexp.MustCompile(`(?s)<form method="post" action="erase">.*?</form>`)
	hiddenField = regexp.MustCompile(`type="hidden" name="(\w+)" value="([^"]*)"`)
)

// submitErase submits the first erasure on a key's page.
func (s *service) submitErase(key inbox.Key) bool {
	anybody := func(*http.Request) bool { return true }

	site, err := console.New(s.Inbox, console.WithAuthorize(anybody), console.WithAuthorizeErase(anybody))
	require.OK(s.t, err)

	page := httptest.NewRecorder()
	site.ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/event?id="+key.String(), nil))

	fields := make(url.Values)
	for _, field := range hiddenField.FindAllStringSubmatch(eraseForm.FindString(page.Body.String()), -1) {
		fields.Add(field[1], html.UnescapeString(field[2]))
	}

	request := httptest.NewRequest(http.MethodPost, "/erase", strings.NewReader(fields.Encode()))
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")

	answer := httptest.NewRecorder()
	site.ServeHTTP(answer, request)
	s.t.Log("the console has answered ", answer.Code, " to ", fields)

	return answer.Code == http.StatusSeeOther
}
