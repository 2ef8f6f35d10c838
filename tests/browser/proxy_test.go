package browser

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"

	"github.com/chromedp/chromedp"
)

// startLoginProxy serves a console under a path prefix, to users who have visited /login. Like nginx, it replaces the
// host and removes the prefix. It rewrites no answer, and a request outside the prefix fails the test.
func startLoginProxy(t *testing.T, console, prefix string) string {
	t.Helper()

	target, err := url.Parse(console)
	requireOK(t, err)

	proxy := http.StripPrefix(prefix, &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.SetXForwarded()
		r.Out.Header.Set("X-User", "ann@example.com")
	}})

	mux := http.NewServeMux()
	mux.HandleFunc("/favicon.ico", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/", func(_ http.ResponseWriter, r *http.Request) { t.Errorf("%s is outside the prefix", r.URL) })
	mux.HandleFunc("/login", func(w http.ResponseWriter, r *http.Request) {
		http.SetCookie(w, &http.Cookie{Name: "session", Value: "ann", Path: prefix, SameSite: http.SameSiteStrictMode})
		http.Redirect(w, r, prefix, http.StatusFound)
	})
	mux.HandleFunc(prefix+"/", func(w http.ResponseWriter, r *http.Request) {
		if _, err := r.Cookie("session"); err != nil {
			http.Redirect(w, r, "/login", http.StatusFound)

			return
		}

		proxy.ServeHTTP(w, r)
	})

	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)

	return server.URL + prefix + "/"
}

func TestTheConsoleBehindALoginProxyWithAPathPrefix(t *testing.T) {
	t.Parallel()

	shop := startShop(t, "shared")
	address, ctx := startLoginProxy(t, shop, "/tools/inbox"), open(t)

	do(ctx, t, chromedp.Navigate(address), chromedp.Click(`.title a`))
	waitForText(ctx, t, "Stop refreshing")
	do(ctx, t, chromedp.Click(`[aria-label="Pause loyalty"]`))
	waitForText(ctx, t, "by ann@example.com")

	do(ctx, t, chromedp.Click(`nav [href=dead]`), chromedp.WaitVisible(".groups"),
		chromedp.SendKeys(".query [name=consumer]", "billing"), chromedp.Click(".query button"), chromedp.WaitVisible("tbody"),
		confirmation("erase"), chromedp.SendKeys(question+" [name=reason]", "ticket 7"))

	publish(t, shop, "order-1", "paid")
	do(ctx, t, chromedp.Click(question+" button"))
	followRefusal(ctx, t, "has changed", "2 matches.")

	do(ctx, t, confirm())
	waitForText(ctx, t, "2 events erased.")

	do(ctx, t, chromedp.Click(".holders a"), chromedp.WaitVisible(".event"), chromedp.Click("a.name"))
	waitForText(ctx, t, "Refresh every 10 s")

	do(ctx, t, chromedp.Navigate(address+"search?state=given-up"))
	expectText(ctx, t, "tbody", "by ann@example.com: ticket 7")
}
