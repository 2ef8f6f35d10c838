package browser

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// answered waits for the page that follows a form, whether it reports a result or a conflict.
func answered() chromedp.Action[chromedp.Void] { return chromedp.WaitVisible(".done, .empty h1") }

// expectDraft checks that only the open form has a reason, and that neither the page's URL nor its links have it.
func expectDraft(ctx context.Context, t *testing.T, reason string) {
	t.Helper()

	const filled = `[...document.querySelectorAll("[name=reason]")].filter(e => e.value).
		map(e => (e.closest("details")?.open ?? true) + " " + e.value).join()`
	if got := ask(ctx, t, chromedp.Evaluate[string](filled)); got != "true "+reason {
		t.Errorf("the forms are open and filled like this: %s", got)
	}

	expectInNoURL(ctx, t, reason)
}

func expectInNoURL(ctx context.Context, t *testing.T, word string) {
	t.Helper()

	const all = `[location.href, ...[...document.links].map(a => a.href), ...[...document.forms].map(f => f.action)].join("\n")`
	if urls := ask(ctx, t, chromedp.Evaluate[string](all)); strings.Contains(urls, word) {
		t.Errorf("%q is in a URL:\n%s", word, urls)
	}
}

func TestAPauseLetsAFormReachEventsThatAreAlwaysInAHandler(t *testing.T) {
	t.Parallel()

	for action, done := range map[string]string{"cancel": "cancelled", "erase": "erased"} {
		t.Run(action, func(t *testing.T) {
			t.Parallel()

			address, ctx := startShop(t, "timeouts"), open(t)

			visit(ctx, t, address+"search?state=unprocessed", "leased")
			do(ctx, t, confirmation(action), chromedp.SendKeys(question+" [name=reason]", "withdrawn"), chromedp.Click(question+" button"), answered())
			checkLayout(ctx, t, "busy-"+action)

			page := textOf(ctx, t, "#main")
			left := strings.Count(page, " of shipping ")

			var changed int
			if match := regexp.MustCompile(`Only (\d+) event`).FindStringSubmatch(page); match != nil {
				changed, _ = strconv.Atoi(match[1])
			}

			if changed+left != 30 || !strings.Contains(page, "Pause and return") {
				t.Fatalf("the page accounts for %d events, or offers no pause:\n%s", changed+left, page)
			}

			do(ctx, t, chromedp.Click("[action=pause-and-return] button"), chromedp.WaitVisible(question))
			expectText(ctx, t, ".done", "Paused shipping")
			expectDraft(ctx, t, "withdrawn")
			checkLayout(ctx, t, "paused-"+action)

			do(ctx, t, chromedp.Click(question+" button"))
			waitForText(ctx, t, fmt.Sprintf("%d events %s.", left, done))

			do(ctx, t, chromedp.Navigate(address+"consumer?name=shipping"))
			expectText(ctx, t, ".summary", "Pause set")
			expectNoText(ctx, t, ".summary", "withdrawn")
		})
	}
}

func TestRetryNowAcceptsAnAttemptThatHasBegun(t *testing.T) {
	t.Parallel()

	address, ann, bob := startShop(t, "stuck"), open(t), open(t)
	page := address + "event?id=order-1"

	visit(ann, t, page, "Retry now")
	do(bob, t, chromedp.Navigate(page), chromedp.Click("[action=requeue] button"), answered())
	visit(bob, t, page, "leased")

	do(ann, t, chromedp.Click("[action=requeue] button"), answered())
	expectText(ann, t, "#main", "1 event requeued.")
}

func TestAConflictLeadsToTheListIfItsGroupIsGone(t *testing.T) {
	t.Parallel()

	address, ann, bob := startShop(t, "shared"), open(t), open(t)

	do(ann, t, chromedp.Navigate(address+"consumer?name=billing"), confirmation("discard"))
	do(bob, t, chromedp.Navigate(address+"consumer?name=billing"), confirmation("discard"), confirm())

	do(ann, t, chromedp.SendKeys(question+" [name=reason]", "duplicate"), chromedp.Click(question+" button"), answered(), goBack())
	expectText(ann, t, "h1", "Dead letters")
	expectText(ann, t, ".groups", "loyalty")
	checkLayout(ann, t, "group-gone")

	if ask(ann, t, chromedp.Evaluate[bool](`document.querySelector("details[open], [value=duplicate]") !== null`)) {
		t.Error("another group's form has got the draft")
	}
}

func TestOnlyItsOwnFormGetsTheReasonBack(t *testing.T) {
	t.Parallel()

	const reason = `Meier"><b>`

	address, ann, bob := startShop(t, "failures"), open(t), open(t)
	page := address + "event?id=order-3"

	do(ann, t, chromedp.Navigate(page), confirmation("discard"))
	do(bob, t, chromedp.Navigate(page), chromedp.Click("[action=requeue] button"))
	waitForText(bob, t, "1 event requeued.", "rejected without further attempts")

	do(ann, t, chromedp.SendKeys(question+" [name=reason]", reason), chromedp.Click(question+" button"), answered())
	expectInNoURL(ann, t, "Meier")

	do(ann, t, goBack(), chromedp.WaitVisible(question))
	expectDraft(ann, t, reason)
	expectInNoURL(ann, t, "Meier")
}

// saveEdit opens the edit form on an event's page, and sends it with a payload.
func saveEdit(payload string) chromedp.Action[chromedp.Void] {
	return chromedp.Steps(chromedp.Click(`.decisions a[href^="edit"]`), chromedp.WaitVisible("textarea"),
		chromedp.SetValue("textarea", payload), chromedp.Click(".edit button.main"))
}

func TestAnOutdatedEditKeepsItsReasonOutOfURLs(t *testing.T) {
	t.Parallel()

	address, ann, bob := startShop(t, "failures"), open(t), open(t)
	page := address + "event?id=order-3"

	do(ann, t, chromedp.Navigate(page), chromedp.Click(`.decisions a[href^="edit"]`), chromedp.WaitVisible("textarea"))
	do(bob, t, chromedp.Navigate(page), chromedp.Click("[action=requeue] button"))
	waitForText(bob, t, "1 event requeued.", "rejected without further attempts")

	do(ann, t, chromedp.SetValue("textarea", "placed"), chromedp.SendKeys("[name=reason]", "Meier"), chromedp.Click(".edit button.main"))
	waitForText(ann, t, "The dead letter has changed")
	expectInNoURL(ann, t, "Meier")

	if !t.Failed() {
		do(ann, t, chromedp.Click(".decisions button"), chromedp.WaitVisible("textarea"))
		expectDraft(ann, t, "Meier")
	}
}

func TestAConflictSaysThatALetterWasEdited(t *testing.T) {
	t.Parallel()

	address, ann, bob := startShop(t, "collisions"), open(t), open(t)
	letter := address + letterOf(ann, t, address, "billing")

	do(ann, t, chromedp.Navigate(letter), confirmation("discard"))
	do(bob, t, chromedp.Navigate(letter), saveEdit("paid in full"))
	waitForText(bob, t, "edited and requeued", "Show the original payload")

	do(ann, t, chromedp.Click(question+" button"), answered())
	expectText(ann, t, "#main", "was handled with an edited payload")

	// The search finds the original payload, and its form is current.
	do(ann, t, chromedp.Navigate(address+"search?consumer=billing&payload=paid"), confirmation("erase"), chromedp.Click(question+" button"), answered())
	expectText(ann, t, "#main", "1 event erased.")
}

func TestTheKindsOfLettersAddUpAndKeepTheirNames(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "refused"), open(t)

	do(ctx, t, chromedp.Navigate(address+"dead"))
	expectText(ctx, t, "#main", "3 in total (1 dead letter, 1 collision letter, 1 refused-event letter)")
	checkLayout(ctx, t, "kinds")

	do(ctx, t, chromedp.Navigate(address+"search?state=dead"))
	expectText(ctx, t, ".decisions", "Requeue 1 dead letter")
	expectText(ctx, t, ".decisions", "Discard 3 letters")
	expectText(ctx, t, "tbody .state", "collision letter")
	checkLayout(ctx, t, "kinds-search")

	for _, page := range []string{"search?state=dead&consumer=mailer", letterOf(ctx, t, address, "mailer")} {
		do(ctx, t, chromedp.Navigate(address+page))
		expectText(ctx, t, ".state", "refused-event letter")
		expectNoText(ctx, t, ".state, .decisions", "dead")
		expectNoText(ctx, t, ".life", "Dead")
	}
}
