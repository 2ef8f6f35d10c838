package console_test

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/watermill-inbox/inbox/console"
)

func TestASearchThatCannotMatchSaysWhy(t *testing.T) {
	t.Parallel()

	s := open(t, console.WithAuthorizePayloads(everybody))
	s.handle(t, "e1")
	s.bury(t, "e2", `{"order":4711}`)

	requireHas(t, s.expect(t, http.StatusBadRequest, "search?cursor=1.2", nil), "The link is damaged")
	requireHas(t, s.expect(t, http.StatusBadRequest, "search?state=processed", nil), "Processed events cannot be listed")
	requireHas(t, s.page(t, "search?payload="+url.QueryEscape(`"order": 4711`)), "Leave out the spaces")
	requireHas(t, s.page(t, "search?payload="+url.QueryEscape(`"order":4711`)), "1 match.")
	requireLacks(t, s.page(t, "search?payload=4712"), "Leave out the spaces")
}
