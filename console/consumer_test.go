package console_test

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
)

// run starts the heartbeats, and returns the function that stops them.
func (s *site) run(t *testing.T) (stop func()) {
	t.Helper()

	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)

	go func() { ended <- s.Run(ctx) }()

	stop = sync.OnceFunc(func() {
		cancel()

		if err := <-ended; err != nil && !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
	t.Cleanup(stop)

	return stop
}

// await reloads the overview until it has a text.
func (s *site) await(t *testing.T, text string) {
	t.Helper()

	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()

	for deadline := time.Now().Add(time.Minute); !strings.Contains(s.page(t, ""), text); <-ticker.C {
		if time.Now().After(deadline) {
			t.Fatalf("no %q in\n%s", text, s.page(t, ""))
		}
	}
}

func TestTheOverviewUnderTheMiddlewareAlone(t *testing.T) {
	t.Parallel()

	s := open(t)
	for _, id := range []string{"e1", "e2", "e1"} {
		s.handle(t, id)
	}

	s.run(t)
	s.await(t, "2 handled, 1 skipped, 0 failed")

	_, page, _ := s.request(t, http.MethodGet, "", nil, mayChange.Clone())
	requireHas(t, page, ">healthy<", "/min", "Duplicates skipped</dt><dd>1<", `href="consumer?name=loyalty"`)
	requireLacks(t, page, ">0<", "Backlog", ">Dead<", "Failed", "Pause", `class="alarms"`)

	_, page, _ = s.request(t, http.MethodGet, "consumer?name=loyalty", nil, mayChange.Clone())
	requireHas(t, page, "Events per minute", `<path class="duplicates" d="M`, ">ready<", "under the middleware alone")
	requireLacks(t, page, "Backlog", "Failing events", `id="dead"`, `action="pause"`)
}

func TestAConsumersPageShowsOnlyItsOwnEvents(t *testing.T) {
	t.Parallel()

	s := open(t)
	s.fail(t, "billing", true, errors.New("card declined"), "e1", "e2")
	s.fail(t, "billing", false, errors.New("provider is down"), "e3")
	s.fail(t, "mailer", true, errors.New("no such mailbox"), "e1")
	s.fail(t, "mailer", false, errors.New("relay is down"), "e3")

	page := s.page(t, "consumer?name=billing")
	requireHas(t, page, "card declined", `<p class="count">2</p>`, "provider is down")
	requireLacks(t, page, "mailbox", "relay", `method="post"`)

	requireHas(t, s.click(t, "consumer?name=billing", "pause"), "<h1>billing", ">paused<")
	requireLacks(t, s.click(t, "consumer?name=billing", "resume"), ">paused<")
	requireHas(t, s.click(t, "consumer?name=billing", "requeue"), "2 events requeued.", "no such mailbox")
	requireHas(t, s.page(t, "consumer?name=nobody"), "Unknown consumer")
}

func TestAMarkEndsTheAlarmOfAStoppedConsumer(t *testing.T) {
	t.Parallel()

	const path = "consumer?name=loyalty"

	s := open(t, console.WithUser(func(*http.Request) string { return "<ann>" }))
	s.handle(t, "e1")

	stop := s.run(t)
	s.await(t, ">healthy<")
	stop()
	s.await(t, ">down<")

	requireHas(t, s.page(t, ""), `class="alarms"`, `href="`+path+`#processes"`)
	requireLacks(t, s.page(t, "processes"), "alarm", "state dead")

	form := url.Values{"consumer": {"loyalty"}, "from": {"consumer"}, "reason": {"<b>replaced"}}
	requireHas(t, s.expect(t, http.StatusOK, "retire", form), ">retired<", "by &lt;ann&gt;: &lt;b&gt;replaced")
	requireLacks(t, s.page(t, ""), `class="alarms"`)

	outdated := s.form(t, path, "unmark")

	requireHas(t, s.click(t, path, "scale-to-zero"), ">idle<", "Marked as scaling to zero")
	requireHas(t, s.expect(t, http.StatusConflict, "unmark", outdated), `href="`+path+`"`)
	requireLacks(t, s.page(t, ""), `class="alarms"`)

	requireHas(t, s.click(t, path, "unmark"), ">down<", `class="alarms"`)
}

func TestAMarksFormIsRefusedAfterAnotherChange(t *testing.T) {
	t.Parallel()

	const path = "consumer?name=loyalty"

	for name, c := range map[string]struct {
		action         string
		shown, current inbox.ConsumerMark
	}{
		"retiring after a new mark":         {"retire", inbox.MarkNone, inbox.MarkScalesToZero},
		"retiring after the mark's removal": {"retire", inbox.MarkScalesToZero, inbox.MarkNone},
		"scaling to zero after a new mark":  {"scale-to-zero", inbox.MarkNone, inbox.MarkRetired},
		"unmarking after another mark":      {"unmark", inbox.MarkRetired, inbox.MarkScalesToZero},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := open(t)
			s.handle(t, "e1")
			s.run(t)
			s.await(t, ">healthy<") // only a consumer with a heartbeat shows its mark

			mark := func(mark inbox.ConsumerMark) {
				if err := s.MarkConsumer(t.Context(), "loyalty", mark, inbox.Attribution{}); err != nil {
					t.Fatal(err)
				}
			}

			mark(c.shown)
			outdated := s.form(t, path, c.action)
			mark(c.current)

			requireHas(t, s.expect(t, http.StatusConflict, c.action, outdated), `href="`+path+`"`)

			health, err := s.Health(t.Context(), 0)
			if err != nil {
				t.Fatal(err)
			}

			if got := health.Consumers[0].Mark; got != c.current {
				t.Errorf("the mark is %q, want %q", got, c.current)
			}

			s.click(t, path, c.action) // a current form is accepted
		})
	}
}
