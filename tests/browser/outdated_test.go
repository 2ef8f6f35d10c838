package browser

import (
	"context"
	"net/http"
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

// followRefusal waits for a page with the status 409 and a reason, follows its link, and waits for texts there.
func followRefusal(ctx context.Context, t *testing.T, reason string, texts ...string) {
	t.Helper()
	waitForText(ctx, t, reason)

	status := ask(ctx, t, chromedp.Evaluate[int](`performance.getEntriesByType("navigation")[0].responseStatus`))
	if status != http.StatusConflict {
		t.Fatalf("the status is %d", status)
	}

	do(ctx, t, chromedp.Click(`#main a`))
	waitForText(ctx, t, texts...)
}

func TestAnErasureLeavesALetterThatItsPageHasNotShown(t *testing.T) {
	t.Parallel()

	address, ann, bob := startShop(t, "failures"), open(t), open(t)

	do(ann, t, chromedp.Navigate(address+"event?id=order-1"), confirmation("erase"))
	publish(t, address, "order-1", "paid")
	visit(bob, t, address+"event?id=order-1", "not attempted")

	do(ann, t, chromedp.Click(question+" button"))
	followRefusal(ann, t, "has changed", "have left collision letters", "not attempted")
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
