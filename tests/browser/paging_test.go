package browser

import (
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
)

func TestTheButtonsOnTwoPagesOfDeadLetters(t *testing.T) {
	t.Parallel()

	address := startProgram(t, filepath.Join("testdata", "letters"))

	// Three operators open the first page. The third goes on to the second page.
	first, second, third := open(t), open(t), open(t)
	discardAll := chromedp.Steps(chromedp.Click(`details:has([action=discard]) summary`), chromedp.Click("details[open] button.danger"))

	do(first, t, chromedp.Navigate(address+"dead"))
	waitForText(first, t, "The newest 1,050")
	do(second, t, chromedp.Navigate(address+"dead"))

	do(third, t, chromedp.Navigate(address+"dead"), chromedp.Click(`a[href^="dead?before="]`))
	waitForText(third, t, "150 dead letters up to")

	do(first, t, discardAll)
	waitForText(first, t, "1,050 events discarded.", "150 in total")

	do(second, t, discardAll)
	waitForText(second, t, "has changed nothing", "And 950 more events.")
	visit(second, t, address+"dead", "150 in total")

	do(third, t, chromedp.Click("[action=requeue] button"))
	waitForText(third, t, "150 events requeued.", "No dead letters")
}
