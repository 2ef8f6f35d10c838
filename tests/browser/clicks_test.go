package browser

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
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

func TestAStaleFormLeavesAnotherPause(t *testing.T) {
	t.Parallel()

	page := startWithALetter(t) + "consumer?name=billing"
	ann, bob := open(t), open(t)

	pause := func(ctx context.Context, reason string) {
		t.Helper()
		do(ctx, t, chromedp.Click(`details:has([action=pause]) summary`), chromedp.SendKeys("details[open] [name=reason]", reason+kb.Enter))
	}

	do(ann, t, chromedp.Navigate(page))
	do(bob, t, chromedp.Navigate(page))
	pause(ann, "bank is down")
	waitForText(ann, t, "Pause set")
	pause(bob, "deployment")
	followRefusal(bob, t, "has changed", "bank is down")

	do(bob, t, chromedp.Navigate(page), chromedp.Click(`[action=resume] button`))
	pause(bob, "wrong prices")
	waitForText(bob, t, "Pause set")
	do(ann, t, chromedp.Click(`[action=resume] button`))
	followRefusal(ann, t, "has changed", "wrong prices")
}

func TestNoReasonIsTypedOnAPageThatRefreshes(t *testing.T) {
	t.Parallel()

	address, ctx := startWithALetter(t), open(t)

	do(ctx, t, chromedp.Navigate(address+"consumer?name=billing&live=1"))

	if n := ask(ctx, t, chromedp.Evaluate[int](`document.querySelectorAll("[name=reason]").length`)); n > 0 {
		t.Fatalf("a refresh would close %d forms", n)
	}

	do(ctx, t, chromedp.Click(".still a"), chromedp.WaitVisible(`details:has([action=pause]) summary`))

	if ask(ctx, t, chromedp.Evaluate[bool](`document.querySelector("[http-equiv=refresh]") !== null`)) {
		t.Error("the page with the forms refreshes")
	}
}
