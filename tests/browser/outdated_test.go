package browser

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"testing"

	"github.com/chromedp/chromedp"
)

// publish sends a message to the consumer billing of a shop.
func publish(t *testing.T, address, id, payload string) {
	t.Helper()

	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, address+"publish?id="+id+"&payload="+payload, nil)
	requireOK(t, err)

	response, err := http.DefaultClient.Do(request)
	requireOK(t, err)
	requireOK(t, response.Body.Close())
}

// goBack leaves the page of a conflict or of an outdated edit by its first way back.
func goBack() chromedp.Action[chromedp.Void] {
	return chromedp.Steps(chromedp.Click(`#main .back button, #main a.button`), chromedp.WaitNotPresent(`#main .back`))
}

// followRefusal waits for a page with the status 409 and a reason, follows its way back, and waits for texts there.
func followRefusal(ctx context.Context, t *testing.T, reason string, texts ...string) {
	t.Helper()
	waitForText(ctx, t, reason)

	status := ask(ctx, t, chromedp.Evaluate[int](`performance.getEntriesByType("navigation")[0].responseStatus`))
	if status != http.StatusConflict {
		t.Fatalf("the status is %d", status)
	}

	do(ctx, t, goBack())
	waitForText(ctx, t, texts...)
}

func TestAnErasureLeavesALetterThatItsPageHasNotShown(t *testing.T) {
	t.Parallel()

	address, ann, bob := startShop(t, "failures"), open(t), open(t)

	do(ann, t, chromedp.Navigate(address+"event?id=order-1"), confirmation("erase"))
	publish(t, address, "order-1", "paid")
	visit(bob, t, address+"event?id=order-1", "not attempted")

	do(ann, t, chromedp.SendKeys(question+" [name=reason]", "ticket 7 & 8"), chromedp.Click(question+" button"))
	waitForText(ann, t, "has changed", "order-1#", "is a new letter")
	followRefusal(ann, t, "has changed", "have left collision letters", "not attempted")

	// The current form is open, and has the reason.
	expectText(ann, t, question, "also erases a collision letter")
	do(ann, t, chromedp.Click(question+" button"))
	waitForText(ann, t, "1 event erased.", "ticket 7 & 8")
}

func TestARefusedErasureLeavesEveryLetter(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "collisions"), open(t)

	publish(t, address, "order-1", "slow")
	visit(ctx, t, address+"search?payload=slow", "1 match.")
	do(ctx, t, chromedp.Click("tbody a.id"), confirmation("requeue-collisions"), chromedp.Click(question+" button"))
	waitForText(ctx, t, "1 event requeued.")

	visit(ctx, t, address+"event?id=order-1", "leased")
	do(ctx, t, confirmation("erase"), chromedp.Click(question+" button"))
	followRefusal(ctx, t, "is in a handler", "have left collision letters", "not attempted")
}

func TestASecondRequeueLeavesTheLastAttempt(t *testing.T) {
	t.Parallel()

	page := startShop(t, "declined") + "event?id=order-1"
	ann, bob := open(t), open(t)

	do(ann, t, chromedp.Navigate(page))
	do(bob, t, chromedp.Navigate(page), chromedp.Click("[action=requeue] button"))
	waitForText(bob, t, "1 event requeued.")
	visit(bob, t, page, "Retry now")

	do(ann, t, chromedp.Click("[action=requeue] button"))
	followRefusal(ann, t, "has changed", "Retry now")
}

func TestAnEditThatIsSentAgainIsRefused(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "failures"), open(t)

	do(ctx, t, chromedp.Navigate(address+letterOf(ctx, t, address, "billing")),
		chromedp.Click(`.decisions a[href^="edit"]`), chromedp.WaitVisible("textarea"))

	form := ask(ctx, t, chromedp.Evaluate[string](`document.querySelector("form.edit").outerHTML`))
	send := chromedp.Steps(chromedp.SetValue("textarea", "placed"), chromedp.Click(".edit button.main"))

	do(ctx, t, send)
	waitForText(ctx, t, "1 event edited and requeued.", "Processed")

	// The form returns with the same fields, as from the browser's history.
	ask(ctx, t, chromedp.Evaluate[string](`document.querySelector("#main").innerHTML = `+strconv.Quote(form)))
	do(ctx, t, send)
	followRefusal(ctx, t, "has changed", "Processed")
}

func TestFailedAttemptsOutdateNoForm(t *testing.T) {
	t.Parallel()

	address, ann, bob := startShop(t, "retrying"), open(t), open(t)

	// awaitAttempts returns when every event has failed again.
	awaitAttempts := func() {
		for _, id := range []string{"order-1", "order-4"} {
			do(bob, t, chromedp.Navigate(address+"event?id="+id))
			failures := regexp.MustCompile(`Attempt (\d+) failed`).FindAllStringSubmatch(textOf(bob, t, ".life"), -1)
			last, _ := strconv.Atoi(failures[len(failures)-1][1])
			visit(bob, t, address+"event?id="+id, fmt.Sprintf("Attempt %d failed", last+2))
		}
	}

	visit(ann, t, address+"event?id=order-1", "Retry now")
	awaitAttempts()
	do(ann, t, chromedp.Click("[action=requeue] button"), chromedp.WaitVisible(".done, .empty"))
	expectText(ann, t, "#main", "1 event requeued.")

	do(ann, t, chromedp.Navigate(address+"event?id=order-2"), confirmation("erase"))
	awaitAttempts()
	do(ann, t, chromedp.Click(question+" button"), chromedp.WaitVisible(".done, .empty"))
	expectText(ann, t, "#main", "1 event erased.")

	visit(ann, t, address+"search?state=unprocessed", "Cancel 3 unprocessed")
	do(ann, t, confirmation("cancel"))
	awaitAttempts()
	do(ann, t, chromedp.Click(question+" button"), chromedp.WaitVisible(".done, .empty"))
	expectText(ann, t, "#main", "3 events cancelled.")
}

func TestAnEditOutdatesTheFormOfAWaitingEvent(t *testing.T) {
	t.Parallel()

	address, ann, bob := startShop(t, "failures"), open(t), open(t)
	event := address + "event?id=order-2"

	do(ann, t, chromedp.Navigate(address+"search?error=bank"), confirmation("cancel"))

	// The event waits again, as it did on Ann's page, but with another payload.
	do(bob, t, chromedp.Navigate(event), chromedp.Click("[action=requeue] button"))
	waitForText(bob, t, "dead-lettered")
	do(bob, t, chromedp.Click(`.decisions a[href^="edit"]`), chromedp.WaitVisible("textarea"),
		chromedp.SetValue("textarea", "fail again"), chromedp.Click(".edit button.main"))
	waitForText(bob, t, "edited and requeued")
	visit(bob, t, event, "Retry now")

	resize(ann, t, 360)
	do(ann, t, chromedp.SendKeys(question+" [name=reason]", "withdrawn"), chromedp.Click(question+" button"))
	waitForText(ann, t, "has changed", "order-2 of billing was requeued with an edited payload")
	checkLayout(ann, t, "conflict-360")
	followRefusal(ann, t, "has changed", "1 match.")

	do(ann, t, chromedp.Click(question+" button"))
	waitForText(ann, t, "1 event cancelled.")
	visit(ann, t, event, "withdrawn")
}

func TestAConflictLeadsBackToItsGroup(t *testing.T) {
	t.Parallel()

	address, ann, bob := startShop(t, "failures"), open(t), open(t)

	publish(t, address, "order-5", "reject")
	visit(ann, t, address+"dead", "2 in total")
	do(ann, t, confirmation("discard"))

	do(bob, t, chromedp.Navigate(address+"event?id=order-5"), chromedp.Click("[action=requeue] button"))
	waitForText(bob, t, "1 event requeued.", "rejected without further attempts")

	do(ann, t, chromedp.SendKeys(question+" [name=reason]", "paid in cash"), chromedp.Click(question+" button"))
	waitForText(ann, t, "order-5 of billing was attempted again")
	expectNoText(ann, t, "#main", "order-3")
	followRefusal(ann, t, "has changed", "2 events of billing")

	do(ann, t, chromedp.Click(question+" button"))
	waitForText(ann, t, "2 events discarded.")
	visit(ann, t, address+"event?id=order-3", "paid in cash")
}
