package browser

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// A customer reports a missing receipt, and knows only the order number.
func TestFromAnOrderNumberToAProcessedEvent(t *testing.T) {
	t.Parallel()

	address, ctx := start(t), open(t)

	for width, order := range map[int64]string{1280: "48201", 360: "48212"} {
		resize(ctx, t, width)

		step := func(name string, texts ...string) {
			t.Helper()
			waitForText(ctx, t, texts...)
			checkLayout(ctx, t, fmt.Sprintf("repair-%s-%d", name, width))
		}

		do(ctx, t, chromedp.Navigate(address+"dead"), chromedp.SendKeys("input[name=consumer]", "mailer"),
			chromedp.SendKeys("input[name=payload]", ":"+order+kb.Enter))
		step("search", "1 match.", "no such domain")

		do(ctx, t, chromedp.Click("tbody a.id"))
		step("history", "Attempt 1 failed", "Attempt 3 failed, dead-lettered")

		do(ctx, t, chromedp.Click(`.decisions a[href^="edit"]`))
		step("form", "Save and requeue")

		replace(ctx, t, "gmial.com", `example.com"`)
		step("refused", "no longer valid JSON")

		replace(ctx, t, `com""`, `com"`)
		step("processed", "1 event edited and requeued.", "Processed")

		do(ctx, t, chromedp.Click(`a[href*="payload=1"]`))
		step("original", "Original payload", "gmial.com")

		do(ctx, t, chromedp.Click(".decisions summary"))
		step("erase", "deleted permanently")

		do(ctx, t, chromedp.Click("button.danger"))
		step("erased", "1 event erased.")
	}
}

func TestReleasingABlockedKey(t *testing.T) {
	t.Parallel()

	address, ctx := start(t), open(t)

	do(ctx, t, chromedp.Navigate(address), chromedp.Click(`.alarms a[href^="blocked"]`))
	waitForText(ctx, t, "Blocked ordering keys")
	id := ask(ctx, t, chromedp.Text("tbody a.id"))

	// The example chooses the customer, whose address is the key.
	key := regexp.MustCompile(`\S+@\S+`).FindString(ask(ctx, t, chromedp.Text("tbody tr")))

	do(ctx, t, chromedp.Click("tbody a.id"))
	waitForText(ctx, t, "This dead letter blocks its ordering key "+key+",", "behind it")
	do(ctx, t, chromedp.Click(`details:has([action=discard]) summary`), chromedp.SendKeys("details[open] [name=reason]", "Refunded by hand"+kb.Enter))
	waitForText(ctx, t, "1 event discarded.", "given up, not handled", "by demo user", "Refunded by hand")

	for _, width := range []int64{1280, 360} {
		resize(ctx, t, width)
		checkLayout(ctx, t, fmt.Sprintf("discarded-%d", width))
	}

	do(ctx, t, chromedp.Navigate(address+"blocked"))

	if text := ask(ctx, t, chromedp.Text("#main")); strings.Contains(text, id) {
		t.Errorf("%s still blocks its key:\n%s", id, text)
	}
}

func TestDiscardingSearchResults(t *testing.T) {
	t.Parallel()

	address, ctx := start(t), open(t)

	resize(ctx, t, 360)
	do(ctx, t, chromedp.Navigate(address+"search?error=expired&state=dead"), chromedp.Click(`details:has([action=discard]) summary`))
	checkLayout(ctx, t, "bulk-360")
	do(ctx, t, chromedp.Click("details[open] button.danger"))
	waitForText(ctx, t, "events discarded.")
}

// replace types over a part of the payload, and submits the form.
func replace(ctx context.Context, t *testing.T, old, typed string) {
	t.Helper()
	ask(ctx, t, chromedp.Evaluate[int](fmt.Sprintf(
		`{ const area = document.querySelector("textarea"), at = area.value.indexOf(%q); area.focus(); area.setSelectionRange(at, at + %d); at }`,
		old, len(old))))
	do(ctx, t, chromedp.KeyEvent(typed), chromedp.Click(".edit button.main"))
}

// waitForText waits until a loaded page shows each text. The page may navigate or reload meanwhile.
func waitForText(ctx context.Context, t *testing.T, texts ...string) {
	t.Helper()

	for deadline := time.Now().Add(time.Minute); len(texts) > 0; time.Sleep(50 * time.Millisecond) {
		page, err := chromedp.Run(ctx, chromedp.Evaluate[string](`document.readyState == "complete" ? document.body.innerText : ""`))

		if strings.Contains(page, texts[0]) {
			texts = texts[1:]
		} else if time.Now().After(deadline) {
			t.Fatalf("no %q (error: %v) in\n%s", texts[0], err, page)
		}
	}
}

func resize(ctx context.Context, t *testing.T, width int64) {
	t.Helper()

	_, err := chromedp.Call(ctx, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{
		Width: width, Height: 800, DeviceScaleFactor: 1, Mobile: width < 500,
	})
	requireOK(t, err)
}

// checkLayout fails if the page is wider than the screen, and saves a screenshot if SCREENSHOTS is set.
func checkLayout(ctx context.Context, t *testing.T, name string) {
	t.Helper()

	const overflow = `document.documentElement.scrollWidth - document.documentElement.clientWidth`
	if n := ask(ctx, t, chromedp.Evaluate[int](overflow)); n > 0 {
		t.Errorf("%s is %d pixels wider than the screen", name, n)
	}

	if folder := os.Getenv("SCREENSHOTS"); folder != "" {
		requireOK(t, os.WriteFile(filepath.Join(folder, name+".png"), ask(ctx, t, chromedp.FullScreenshot(100)), 0o600))
	}
}
