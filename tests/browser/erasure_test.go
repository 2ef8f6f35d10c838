package browser

import (
	"testing"

	"github.com/chromedp/chromedp"
)

const (
	redeliveryIsSkipped = "A redelivery of a refused event is skipped afterwards"
	redeliveryIsHandled = "is still handled if it is delivered again"
)

func TestEachFormErasesARefusedEventWithItsLetter(t *testing.T) {
	t.Parallel()

	for name, form := range map[string]struct{ page, summary, letter string }{
		"results": {"event?id=order-1", "Erase step results", "order-1#"},
		"errors":  {"search?state=unprocessed&error=context", "Erase the errors", "order-1#"},
		"letter":  {"search?state=dead&consumer=mailer", "Erase 1 event", "step results"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			address, ctx := startShop(t, "refused"), open(t)

			visit(ctx, t, address+"event?id=order-1", "has failed on it")
			visit(ctx, t, address+form.page, form.summary)
			do(ctx, t, confirmation("erase"))
			expectText(ctx, t, question, form.letter)
			expectText(ctx, t, question, redeliveryIsSkipped)
			expectNoText(ctx, t, question, redeliveryIsHandled)
			checkLayout(ctx, t, "erase-"+name)

			do(ctx, t, chromedp.Click(question+" button"), answered())
			expectText(ctx, t, "#main", "1 event erased.")

			do(ctx, t, chromedp.Navigate(address+"search?payload=ann"))
			expectText(ctx, t, "#main", "No event matches")
		})
	}
}

func TestErasingALetterWithASharedIDPromisesNoSkip(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "refused twice"), open(t)

	do(ctx, t, chromedp.Navigate(address+"search?state=dead&payload=bob"), confirmation("erase"))
	expectText(ctx, t, question, "does not stop a redelivery")
	expectNoText(ctx, t, question, redeliveryIsSkipped)

	do(ctx, t, confirm(), chromedp.Navigate(address+"dead"))
	expectText(ctx, t, "#main", "1 in total")
}

func TestThePageOfAPoisonedEventErasesItsError(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "refused"), open(t)
	page := address + "event?id=order-2"

	visit(ctx, t, page, "bob@example.com")
	expectText(ctx, t, ".decisions", "Erase the error")

	if t.Failed() {
		return
	}

	do(ctx, t, confirmation("erase"))
	expectText(ctx, t, question, redeliveryIsHandled)
	checkLayout(ctx, t, "erase-poisoned")

	do(ctx, t, chromedp.Click(question+" button"), answered())
	expectText(ctx, t, "#main", "1 event erased.")

	do(ctx, t, chromedp.Navigate(page))
	expectNoText(ctx, t, "#main", "bob@example.com")
	expectNoText(ctx, t, ".decisions", "Erase")
}
