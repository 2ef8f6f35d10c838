package browser

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// startWithALetter serves a console with the dead letter order-0.
func startWithALetter(t *testing.T, flags ...string) string {
	t.Helper()

	return startProgram(t, filepath.Join("testdata", "letters"), append(flags, "-letters=1")...)
}

func TestAPayloadKeepsItsLeadingNewline(t *testing.T) {
	t.Parallel()

	payload := "\n " + strings.Repeat("1", 32) // a protobuf string, and also valid JSON
	address, ctx := startWithALetter(t, "-payload="+payload), open(t)

	do(ctx, t, chromedp.Navigate(address+"event?id=order-0&payload=1"))

	if shown := ask(ctx, t, chromedp.Evaluate[string](`document.querySelector("pre.payload").textContent`)); shown != payload {
		t.Errorf("the page shows %q", shown)
	}
}

func TestALongConsumerNameFitsAPhone(t *testing.T) {
	t.Parallel()

	name := strings.Repeat("BillingWorker", 5)
	address, ctx := startWithALetter(t, "-consumer="+name), open(t)

	resize(ctx, t, 360)
	do(ctx, t, chromedp.Navigate(address+"dead"))
	group := ask(ctx, t, chromedp.AttributeValue(".groups h2 a", "href")).Value

	for _, page := range []string{"", "dead", group, "search", "event?id=order-0", "consumer?name=" + name, "events?consumer=" + name, "unpublished?consumer=" + name} {
		do(ctx, t, chromedp.Navigate(address+page))
		checkLayout(ctx, t, "long-name-"+page)
	}
}
