package browser

import (
	"testing"

	"github.com/chromedp/chromedp"
)

// confirm sends the open form, and waits for its result.
func confirm() chromedp.Action[chromedp.Void] {
	return chromedp.Steps(chromedp.Click(question+" button"), chromedp.WaitVisible(".done"))
}

func TestErasingALetterDoesNotPromiseToSkipItsID(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "collisions"), open(t)
	letter := letterOf(ctx, t, address, "billing")

	for _, page := range []string{"search?state=dead&consumer=billing", letter} {
		do(ctx, t, chromedp.Navigate(address+page), confirmation("erase"))
		expectText(ctx, t, question, "can become new letters")
		expectNoText(ctx, t, question, "are skipped")
	}

	do(ctx, t, confirm())
	publish(t, address, "order-1", "refunded")
	visit(ctx, t, address+"search?state=dead&consumer=billing", "1 match.")
}

func TestErasingAnEventNamesTheOptionThatKeepsItsCollisions(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "unattempted"), open(t)

	do(ctx, t, chromedp.Navigate(address+"event?id=order-1"), confirmation("erase"))
	expectText(ctx, t, question, "under WithCollisionDeadLetters, another payload becomes a new dead letter")

	do(ctx, t, confirm())
	publish(t, address, "order-1", "refunded&to=loyalty")
	visit(ctx, t, address+"search?state=dead&payload=refunded", "1 match.")
}

func TestALetterThatNoHandlerHasSeenIsNotCalledRejected(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "unattempted"), open(t)
	visit(ctx, t, address+"dead", "3 in total")

	pages := []string{"consumer?name=loyalty", "search?consumer=loyalty"}

	for _, payload := range []string{"paid", "nameless"} {
		do(ctx, t, chromedp.Navigate(address+"search?payload="+payload))
		pages = append(pages, ask(ctx, t, chromedp.AttributeValue("tbody a.id", "href")).Value)
	}

	for _, page := range pages {
		do(ctx, t, chromedp.Navigate(address+page))
		expectText(ctx, t, "#main", "not attempted")
		expectNoText(ctx, t, "#main", "rejected")
	}

	do(ctx, t, chromedp.Navigate(address+"consumer?name=billing"))
	expectText(ctx, t, ".groups", "rejected")
}

func TestAnErasureSaysWhatOtherConsumersHold(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "shared"), open(t)

	resize(ctx, t, 360)
	do(ctx, t, chromedp.Navigate(address+"search?consumer=billing"), confirmation("erase"), confirm())
	expectText(ctx, t, "#main", "order-1 of loyalty: holds data")
	expectText(ctx, t, "#main", "order-1 of mailer: only a record")
	checkLayout(ctx, t, "holders-360")

	if !t.Failed() {
		do(ctx, t, chromedp.Click(".holders a"), chromedp.WaitVisible(".event"))
		expectText(ctx, t, ".event .way", "loyalty")
	}
}

func TestAnErasureNamesAHandledLetter(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "collisions"), open(t)
	letter := address + letterOf(ctx, t, address, "billing")

	do(ctx, t, chromedp.Navigate(letter), chromedp.Click(`.decisions a[href^="edit"]`), chromedp.WaitVisible("textarea"),
		chromedp.SetValue("textarea", "paid in full"), chromedp.Click(".edit button.main"))
	waitForText(ctx, t, "edited and requeued", "Show the original payload")

	do(ctx, t, chromedp.Navigate(address+"event?id=order-1"), confirmation("erase"))
	expectText(ctx, t, question, "order-1#")

	do(ctx, t, confirm(), chromedp.Navigate(letter))
	expectNoText(ctx, t, "#main", "Show the original payload")
}

func TestAnErasedEventOffersNoErasure(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "failures"), open(t)

	do(ctx, t, chromedp.Navigate(address+"event?id=order-3"), confirmation("erase"), confirm())

	for _, page := range []string{"event?id=order-3", "search?state=given-up"} {
		do(ctx, t, chromedp.Navigate(address+page))
		expectText(ctx, t, "#main", "order-3")
		expectNoText(ctx, t, ".decisions", "Erase")
	}
}

func TestTheSearchOfAConsumersEventsKeepsTheConsumer(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "shared"), open(t)

	do(ctx, t, chromedp.Navigate(address+"events?consumer=billing"),
		chromedp.SendKeys(".query [name=error]", "declined"), chromedp.Click(".query button"), chromedp.WaitVisible("tbody"))
	expectText(ctx, t, "tbody", "billing")
	expectNoText(ctx, t, "tbody", "loyalty")
}

func TestTheOverviewShowsWhoHasCollisionLetters(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "collisions"), open(t)

	resize(ctx, t, 360)
	do(ctx, t, chromedp.Navigate(address))
	expectText(ctx, t, `tr:has([href="consumer?name=mailer"])`, "1 collision letter")
	checkLayout(ctx, t, "overview-letters-360")
}

func TestAPauseKeepsTheOverviewRefreshing(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "failures"), open(t)

	do(ctx, t, chromedp.Navigate(address+"?live=1"), chromedp.Click(`[aria-label="Pause billing"]`),
		chromedp.WaitVisible(`[aria-label="Resume billing"]`))
	expectText(ctx, t, ".title", "Stop refreshing")
}
