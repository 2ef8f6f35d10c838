package browser

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// startShop serves a console with a scene of testdata/shop.
func startShop(t *testing.T, scene string) string {
	t.Helper()

	return startProgram(t, filepath.Join("testdata", "shop"), "-scene="+scene)
}

// visit opens a page, and reloads it until it shows a text.
func visit(ctx context.Context, t *testing.T, page, text string) {
	t.Helper()

	for deadline := time.Now().Add(90 * time.Second); ; time.Sleep(250 * time.Millisecond) {
		do(ctx, t, chromedp.Navigate(page))

		if shown := ask(ctx, t, chromedp.Text("#main")); strings.Contains(shown, text) {
			return
		} else if time.Now().After(deadline) {
			t.Fatalf("no %q in\n%s", text, shown)
		}
	}
}

// textOf returns the visible text of all elements that match a selector.
func textOf(ctx context.Context, t *testing.T, selector string) string {
	t.Helper()

	return ask(ctx, t, chromedp.Evaluate[string](
		fmt.Sprintf(`[...document.querySelectorAll(%q)].map(e => e.innerText).join("\n")`, selector)))
}

func expectText(ctx context.Context, t *testing.T, selector, want string) {
	t.Helper()

	if text := textOf(ctx, t, selector); !strings.Contains(text, want) {
		t.Errorf("%s lacks %q:\n%s", selector, want, text)
	}
}

func expectNoText(ctx context.Context, t *testing.T, selector, unwanted string) {
	t.Helper()

	if text := textOf(ctx, t, selector); strings.Contains(text, unwanted) {
		t.Errorf("%s has %q:\n%s", selector, unwanted, text)
	}
}

// confirmation opens the question of the first form with an action.
func confirmation(action string) chromedp.Action[chromedp.Void] {
	return chromedp.Steps(chromedp.Click("details:has([action="+action+"]) summary"), chromedp.WaitVisible(question))
}

// question selects the open form.
const question = "details[open] form"

// letterOf returns the path of the page of a consumer's only dead letter.
func letterOf(ctx context.Context, t *testing.T, address, consumer string) string {
	t.Helper()
	do(ctx, t, chromedp.Navigate(address+"search?state=dead&consumer="+consumer))

	return ask(ctx, t, chromedp.AttributeValue("tbody a.id", "href")).Value
}

func TestFormsWarnOfCollisionLetters(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "collisions"), open(t)

	do(ctx, t, chromedp.Navigate(address+letterOf(ctx, t, address, "billing")),
		chromedp.Click(`.decisions a[href^="edit"]`), chromedp.WaitVisible("textarea"))
	expectText(ctx, t, "form.edit", "effects happen twice")

	do(ctx, t, chromedp.Navigate(address+"search?state=dead"), confirmation("discard"))
	expectText(ctx, t, question, "This includes 2 collision letters")
	expectText(ctx, t, "tbody", "not attempted")
	expectNoText(ctx, t, "tbody", "rejected")

	do(ctx, t, chromedp.Navigate(address+"dead"), chromedp.Click(".groups h2 a"), chromedp.WaitVisible("tbody"), confirmation("discard"))
	expectText(ctx, t, question, "may be another event")
	expectNoText(ctx, t, "tbody", "rejected")
}

func TestAnEventAndItsLettersLinkToEachOther(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "collisions"), open(t)

	resize(ctx, t, 360)
	do(ctx, t, chromedp.Navigate(address), chromedp.SendKeys(".search input", "order-1"+kb.Enter), chromedp.WaitVisible(".event"))
	checkLayout(ctx, t, "collision-360")

	if !strings.Contains(textOf(ctx, t, "h1"), "order-1#") {
		t.Fatal("the id finds no letter")
	}

	expectText(ctx, t, ".letters", "not attempted")
	do(ctx, t, chromedp.Click(".letters a"), chromedp.WaitVisible(".event:first-of-type .collided"))
	expectText(ctx, t, ".collided", "order-1 processed")

	// The links outlast the decision.
	do(ctx, t, confirmation("discard"), chromedp.Click(question+" button"))
	waitForText(ctx, t, "1 event discarded.")
	do(ctx, t, chromedp.Click(".collided a"), chromedp.WaitVisible(".letters"))
	expectText(ctx, t, ".letters", "discarded")
}

func TestAnIDFindsTheLetterOfAPurgedEvent(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "purged"), open(t)

	do(ctx, t, chromedp.Navigate(address+"event?id=order-1"))
	expectText(ctx, t, ".collided", "no longer on record")
	do(ctx, t, confirmation("erase"), chromedp.Click(question+" button"))
	waitForText(ctx, t, "1 event erased.")
	visit(ctx, t, address+"dead", "No dead letters")
}

func TestALetterOfTheMiddlewareOffersNoRequeue(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "collisions"), open(t)
	letter := letterOf(ctx, t, address, "mailer")

	for _, page := range []string{letter, "consumer?name=mailer"} {
		do(ctx, t, chromedp.Navigate(address+page))
		expectText(ctx, t, "#main", "under a new id, and discard")
		expectText(ctx, t, ".decisions", "Discard")
		expectNoText(ctx, t, ".decisions", "Handle as")
		expectNoText(ctx, t, ".decisions", "Edit")
	}

	do(ctx, t, chromedp.Navigate(address+"consumer?name=billing"))
	expectText(ctx, t, ".decisions", "Handle as another event")
}

func TestDiscardingAnEditedLetterNamesTheOriginal(t *testing.T) {
	t.Parallel()

	const stays = "stays readable until"

	address, ctx := startShop(t, "failures"), open(t)
	letter := address + letterOf(ctx, t, address, "billing")

	do(ctx, t, chromedp.Navigate(letter), confirmation("discard"))
	expectNoText(ctx, t, question, stays)

	do(ctx, t, chromedp.Click(`.decisions a[href^="edit"]`), chromedp.WaitVisible("textarea"),
		chromedp.SetValue("textarea", "fail"), chromedp.Click(".edit button.main"))
	waitForText(ctx, t, "edited and requeued")
	visit(ctx, t, letter, "Retry now")
	do(ctx, t, confirmation("cancel"))
	expectText(ctx, t, question, stays)

	do(ctx, t, chromedp.Click("[action=requeue] button"))
	waitForText(ctx, t, "1 event requeued.")
	visit(ctx, t, letter, "Discard…")

	for _, page := range []string{letter, address + "dead", address + "search?state=dead"} {
		do(ctx, t, chromedp.Navigate(page), confirmation("discard"))
		expectText(ctx, t, question, stays)
	}
}

func TestAnEventOfAPausedConsumerWaitsForTheResume(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "failures"), open(t)

	do(ctx, t, chromedp.Navigate(address+"consumer?name=billing"), confirmation("pause"), chromedp.Click(question+" button"))
	waitForText(ctx, t, "Pause set")

	for _, page := range []string{"consumer?name=billing", "events", "event?id=order-2"} {
		do(ctx, t, chromedp.Navigate(address+page))
		expectText(ctx, t, "#main", "after the pause")
	}

	expectNoText(ctx, t, ".decisions", "Retry now")
}

func TestErasingAHandledEventDoesNotCallItUnhandled(t *testing.T) {
	t.Parallel()

	const never = "never be handled"

	address, ctx := startShop(t, "failures"), open(t)

	for _, page := range []string{"event?id=order-4", "search?error=topic"} {
		do(ctx, t, chromedp.Navigate(address+page), confirmation("erase"))
		expectNoText(ctx, t, question, never)
		expectText(ctx, t, question, "never sent")
	}

	for _, page := range []string{"event?id=order-2", "search?error=bank"} {
		do(ctx, t, chromedp.Navigate(address+page), confirmation("erase"))
		expectText(ctx, t, question, never)
	}
}

func TestAStaleRetryLeavesADeadLetter(t *testing.T) {
	t.Parallel()

	page := startShop(t, "failures") + "event?id=order-2"
	ann, bob := open(t), open(t)

	do(ann, t, chromedp.Navigate(page))
	do(bob, t, chromedp.Navigate(page), chromedp.Click("[action=requeue] button"))
	waitForText(bob, t, "dead-lettered")

	do(ann, t, chromedp.Click("[action=requeue] button"), chromedp.WaitVisible(".done, .empty"))
	expectText(ann, t, "#main", "The state has changed")

	do(ann, t, chromedp.Navigate(page))
	expectText(ann, t, ".states", "dead")
}

// The test lasts a minute, which is how long failures are normal.
func TestAConsumerWhoseEventsHaveAllFailedIsFailing(t *testing.T) {
	t.Parallel()

	address, ctx := startShop(t, "failing"), open(t)

	visit(ctx, t, address, "Show the errors")
	expectText(ctx, t, ".consumers", "failing")
	do(ctx, t, chromedp.Click(".alarms a.cause"), chromedp.WaitVisible("#errors"))
	expectText(ctx, t, "#errors", "card declined")

	do(ctx, t, confirmation("discard"), chromedp.Click(question+" button"))
	waitForText(ctx, t, "12 events discarded.")

	do(ctx, t, chromedp.Navigate(address))
	expectText(ctx, t, ".alarms", "No failed event is stored")
	do(ctx, t, chromedp.Click(".alarms a.cause"))
	waitForText(ctx, t, "12 matches", "card declined")
}
