package browser

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// start runs the example, and returns the address of its console.
func start(t *testing.T) string {
	t.Helper()

	return startProgram(t, filepath.Join("..", "..", "_examples", "console"))
}

// startProgram is start for the program in a folder.
func startProgram(t *testing.T, folder string, flags ...string) string {
	t.Helper()

	program := filepath.Join(t.TempDir(), "console")
	build := exec.CommandContext(t.Context(), "go", "build", "-o", program, ".")
	build.Dir = folder

	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	example := exec.CommandContext(t.Context(), program, append(flags, "-listen", "localhost:0")...)
	example.Cancel = func() error { return example.Process.Signal(os.Interrupt) }

	out, err := example.StdoutPipe()
	requireOK(t, err)
	requireOK(t, example.Start())
	t.Cleanup(func() { _ = example.Wait() })

	line, err := bufio.NewReader(out).ReadString('\n')
	requireOK(t, err)

	return strings.Fields(line)[1]
}

var refusedOnPurpose = regexp.MustCompile(`/(nothing|requeue|requeue-edited|discard|cancel|erase|pause|resume)$`)

// open opens a browser window, and fails the test if a page breaks its policy.
func open(t *testing.T) context.Context {
	t.Helper()

	browser, cancel := chromedp.NewExecAllocator(t.Context(), append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox)...)
	t.Cleanup(cancel)

	ctx, cancel := chromedp.NewContext(browser)
	t.Cleanup(cancel)

	requireOK(t, chromedp.Listen(ctx, func(ev any) {
		if added, ok := ev.(*log.EventEntryAdded); ok && added.Entry.Level == log.EntryLevelError && !refusedOnPurpose.MatchString(added.Entry.URL) {
			t.Errorf("the browser complains about %s: %s", added.Entry.URL, added.Entry.Text)
		}
	}))

	return ctx
}

func do(ctx context.Context, t *testing.T, actions ...chromedp.Action[chromedp.Void]) {
	t.Helper()
	ask(ctx, t, chromedp.Steps(actions...))
}

func ask[T any](ctx context.Context, t *testing.T, action chromedp.Action[T]) T {
	t.Helper()

	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	answer, err := chromedp.Run(ctx, action)
	requireOK(t, err)

	return answer
}

func TestPagesFitEveryScreen(t *testing.T) {
	t.Parallel()

	address, ctx := start(t), open(t)

	// first returns where the first link of a page leads that matches a selector.
	first := func(page, selector string) string {
		do(ctx, t, chromedp.Navigate(address+page))

		return ask(ctx, t, chromedp.AttributeValue(selector, "href")).Value
	}

	awaitCharts(ctx, t, address)

	group := first("dead", ".groups h2 a")
	letter := first(group, "tbody a.id")

	pages := map[string]string{
		"consumers": "", "dead": "dead", "group": group, "waiting": "events?state=waiting", "received": "events?state=received",
		"letter": letter, "payload": letter + "&payload=1", "event": first("events?state=waiting", "tbody a.id"), "upkeep": "upkeep", "processes": "processes",
		"unknown": "event?id=order-4711", "search": "event", "problem": "nothing", "no-match": "search?payload=nothing", "matches": "search?payload=4821",
		"consumer": "consumer?name=billing", "consumer-alarm": "consumer?name=refunds", "consumer-unknown": "consumer?name=nobody",
		"blocked": "blocked", "blocking": first("blocked", "tbody a.id"), "panic": first("search?error=panic", "tbody a.id"),
	}

	for _, width := range []int64{1280, 360} {
		for _, scheme := range []string{"light", "dark"} {
			resize(ctx, t, width)

			_, err := chromedp.Call(ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
				Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
			})
			requireOK(t, err)

			for name, path := range pages {
				do(ctx, t, chromedp.Navigate(address+path))
				ask(ctx, t, chromedp.Evaluate[bool](`document.querySelector(".life details")?.toggleAttribute("open") ?? false`))
				checkLayout(ctx, t, fmt.Sprintf("%s-%d-%s", name, width, scheme))
			}
		}
	}
}

// awaitCharts opens a consumer's page, and reloads it until the first heartbeat has counted duplicates.
func awaitCharts(ctx context.Context, t *testing.T, address string) {
	t.Helper()

	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		do(ctx, t, chromedp.Navigate(address+"consumer?name=billing"))

		if ask(ctx, t, chromedp.Evaluate[bool](`document.querySelector(".plot path.duplicates") !== null`)) {
			return
		} else if time.Now().After(deadline) {
			t.Fatal("the chart shows no duplicates")
		}
	}
}

func TestAConsumersPage(t *testing.T) {
	t.Parallel()

	address, ctx := start(t), open(t)
	awaitCharts(ctx, t, address)

	// The chart fills every screen, and its labels do not shrink with it.
	for _, width := range []int64{360, 768, 970, 1280} {
		resize(ctx, t, width)
		do(ctx, t, chromedp.Navigate(address))
		checkLayout(ctx, t, fmt.Sprint("overview-", width))
		do(ctx, t, chromedp.Click(`.consumers a[href="consumer?name=billing"]`), chromedp.WaitVisible(".plot"))

		if plot := ask(ctx, t, chromedp.Evaluate[int64](`document.querySelector(".plot svg").clientWidth`)); plot < width*2/3 {
			t.Errorf("the chart has %d of %d pixels", plot, width)
		}

		if label := ask(ctx, t, chromedp.Evaluate[int](`document.querySelector(".plot .x span").offsetHeight`)); label < 12 {
			t.Errorf("a label is %d pixels high on a screen of %d", label, width)
		}
	}

	do(ctx, t,
		chromedp.Focus(`details:has([action="scale-to-zero"]) summary`), chromedp.KeyEvent(kb.Enter),
		chromedp.WaitVisible("details[open] button"),
		chromedp.KeyEvent(kb.Tab), chromedp.KeyEvent("runs on demand"), chromedp.KeyEvent(kb.Enter),
		chromedp.WaitVisible(`[action="unmark"] button`),
	)

	if note := ask(ctx, t, chromedp.Text(".summary .note")); !strings.Contains(note, "by demo user: runs on demand") {
		t.Errorf("the page says %q", note)
	}
}

func TestDiscardingWithTheKeyboard(t *testing.T) {
	t.Parallel()

	address, ctx := start(t), open(t)

	do(ctx, t, chromedp.Navigate(address+"dead"))
	count := ask(ctx, t, chromedp.Text(".groups .count"))

	do(ctx, t,
		chromedp.Focus(".groups summary"),
		chromedp.KeyEvent(kb.Enter), // opens the question
		chromedp.WaitVisible(".groups details[open] button.danger"),
		chromedp.KeyEvent(kb.Tab), chromedp.KeyEvent("sent by hand"), chromedp.KeyEvent(kb.Enter),
		chromedp.WaitVisible(".done"),
	)

	if done := ask(ctx, t, chromedp.Text(".done")); done != count+" events discarded." {
		t.Errorf("it says %q, and there were %s", done, count)
	}
}

func requireOK(t testing.TB, err error) {
	t.Helper()

	if err != nil {
		t.Fatal(err)
	}
}
