package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
)

// loseFirstAnswer returns the address of a proxy for a console. The proxy withholds the answer to the first form until
// the browser gives it up, as a slow network does during a double click.
func loseFirstAnswer(t *testing.T, address string) string {
	t.Helper()

	target, err := url.Parse(address)
	requireOK(t, err)

	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: target.Scheme, Host: target.Host})

	var hasForm atomic.Bool

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || hasForm.Swap(true) {
			proxy.ServeHTTP(w, r)

			return
		}

		proxy.ServeHTTP(httptest.NewRecorder(), r)

		select {
		case <-r.Context().Done():
		case <-t.Context().Done():
		}
	}))
	t.Cleanup(server.Close)

	return server.URL + target.Path
}

func TestADoubleClickReportsTheChange(t *testing.T) {
	t.Parallel()

	address, ctx := start(t), open(t)

	doubleClick := func(page, button, want string, prepare ...chromedp.Action[chromedp.Void]) {
		t.Helper()

		do(ctx, t, chromedp.Navigate(loseFirstAnswer(t, address)+page))
		do(ctx, t, prepare...)

		// The page clicks by itself, because the browser takes no commands while it waits for an answer.
		ask(ctx, t, chromedp.Evaluate[int](fmt.Sprintf(
			`{ const click = () => document.querySelector(%q).click(); setTimeout(click, 50); setTimeout(click, 500) }`, button)))
		waitForText(ctx, t, want)
	}

	do(ctx, t, chromedp.Navigate(address+"search?state=dead&consumer=mailer&payload=:48201"))
	letter := ask(ctx, t, chromedp.AttributeValue("tbody a.id", "href")).Value

	doubleClick(letter, ".edit button.main", "1 event edited and requeued.",
		chromedp.Click(`.decisions a[href^="edit"]`), chromedp.WaitVisible("textarea"),
		chromedp.SetValue("textarea", `{"order":48201,"email":"ann@example.com"}`))
	doubleClick("dead", ".groups button.danger", "events discarded.", chromedp.Click(".groups summary"))
	doubleClick("dead", ".groups button.main", " requeued.")
}
