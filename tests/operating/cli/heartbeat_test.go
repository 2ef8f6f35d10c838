package cli_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cmd/inbox/cli"
	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const serviceVariable = "INBOX_TEST_SERVICE"

func beatFast(d *timing.Durations) { d.Heartbeat = 50 * time.Millisecond }

// fallSilentSoon is for tests that wait for a silent process. To count as alive, a process must write a heartbeat and the
// command must read it within this time, which takes up to a second on a busy server.
func fallSilentSoon(d *timing.Durations) {
	beatFast(d)

	d.Silence = 3 * time.Second
}

type serviceSpec struct {
	process.Database

	Role role // of a service under the middleware alone; empty for an idle subscriber
}

// runService is an idle service in a process of its own.
func runService(spec serviceSpec) error {
	timing.Set(nil, fallSilentSoon)

	db, err := spec.Open()
	if err != nil {
		return err
	}

	ib, err := db.NewInbox()
	if err != nil {
		return err
	}

	if spec.Role != "" {
		return spec.Role.run(ib)
	}

	sub, err := ib.Subscriber("billing", gochannel.NewGoChannel(gochannel.Config{}, nil))
	if err != nil {
		return err
	}

	if _, err := sub.Subscribe(context.Background(), "orders"); err != nil {
		return err
	}

	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	go func() {
		defer stop()

		_ = process.UntilStopped()
	}()

	return ib.Run(ctx)
}

// awaitStatus repeats inbox status until it has an exit code and prints all words, and returns its output.
func (s *station) awaitStatus(t testing.TB, tolerance string, wantCode int, words ...string) (text string) {
	t.Helper()

	defer func() {
		if t.Failed() {
			t.Log(text)
		}
	}()

	require.Eventually(t, fmt.Sprintf("status exits with %d and prints %q", wantCode, words), func() bool {
		var out bytes.Buffer

		c := s.command("status", "--fail-if-stale", tolerance)
		code := cli.Run(t.Context(), c.Args[1:], getenvOf(c), strings.NewReader(""), &out, &out)
		text = strings.Join(strings.Fields(out.String()), " ")

		return code == wantCode && !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(text, word) })
	})

	return text
}

func (s *station) page(t testing.TB, path string) string {
	t.Helper()

	response := send(s.pages(t, console.WithAuthorizePayloads(anybody)), http.MethodGet, "/"+path, "")

	if response.Code != http.StatusOK {
		t.Fatalf("/%s has the status %d:\n%s", path, response.Code, response.Body)
	}

	return response.Body.String()
}

func TestAKilledService(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "is reported until another process takes over", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db)
		spec := serviceSpec{process.DatabaseOf(db), ""}

		s.awaitStatus(t, "1ms", done, "No process has reported")

		first := process.Start(t, serviceVariable, spec)
		s.awaitStatus(t, "1ms", done, " alive ", "billing healthy - 1 0 0 0")

		_, complaint := s.run(t, negative, "pause", "biling")
		requireLine(t, complaint, `no consumer "biling" is known`, `did you mean "billing"?`, "Nothing was paused")

		_, complaint = s.run(t, done, "pause", "billing")
		require.Equal(t, "warning for an idle subscriber", complaint, "")
		s.run(t, done, "resume", "billing")

		first.Kill(t)
		s.awaitStatus(t, "1ms", negative, " silent ", `"billing" is down`, "has exited, is frozen")
		s.awaitStatus(t, "1h", done, "billing down ")
		require.Contains(t, s.page(t, ""), "No process runs it", "Show the processes")
		require.Contains(t, s.page(t, "processes"), `"state ended">silent`)

		second := process.Start(t, serviceVariable, spec)
		s.awaitStatus(t, "1ms", done, " alive ", " replaced ")

		second.Stop(t)
		s.awaitStatus(t, "1ms", negative, " stopped ", `"billing" is down`, "has stopped")

		process.Start(t, serviceVariable, spec)
		require.Eventually(t, "the stopped process is deleted", func() bool {
			stopped := db.Int(t, "SELECT count(*) FROM "+db.Table("inbox_upkeep")+" WHERE last_error LIKE '%stopped%'")

			return stopped == 0
		})
	})
}

func TestAHungFirstAttempt(t *testing.T) {
	t.Parallel()

	for _, mode := range []string{"middleware", "AddHandler"} {
		testdb.ForEach(t, allDialects, "fails the status check under "+mode, func(t *testing.T, db *testdb.DB) {
			db.SetTiming(t, fallSilentSoon)

			// Heartbeats fall between the first message's arrival and the moment at which its consumer is known.
			slowID := inbox.WithEventID(func(msg *message.Message) string {
				time.Sleep(200 * time.Millisecond)

				return msg.UUID
			})

			s := newStation(t, db, inbox.WithLogger(watermill.NopLogger{}), slowID)
			fixture.StartUpkeep(t, s.ib)

			router := message.NewDefaultRouter(nil)

			hanging, release := context.WithCancel(t.Context())
			defer release()

			broker := running.NewBroker()
			hang := func(*message.Message) error {
				<-hanging.Done()

				return nil
			}

			if mode == "middleware" {
				router.AddConsumerHandler("billing", "orders", broker, hang).AddMiddleware(s.ib.Middleware)
			} else {
				_, err := s.ib.AddConsumerHandler(router, "billing", "orders", broker, hang)
				require.OK(t, err)
			}

			running.Run(t, router)
			s.awaitStatus(t, "100ms", done, " healthy - 1 0 0 0")

			broker <- message.NewMessage("e1", nil)

			want := `it has been handling event "e1" for`
			if db.Engine.Dialect == inbox.SQLite { // the handler keeps all other writers out
				want = "is frozen, or cannot write to the database"
			}

			s.awaitStatus(t, "100ms", negative, want)
			release()
			s.awaitStatus(t, "100ms", done, "billing healthy - 1 1 0 0")
		})
	}
}

func TestActivity(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "tells failures from successes, and outlasts the process", func(t *testing.T, db *testdb.DB) {
		db.SetTiming(t, beatFast)

		s := newStation(t, db)
		s.failOnce(t, nil, message.NewMessage("waiting", nil))

		stop := fixture.StartUpkeep(t, s.ib)
		require.Eventually(t, "the backlog is measured", func() bool {
			return strings.Contains(s.page(t, "consumer?name=billing"), "unprocessed events, up to 1<")
		})
		s.bury(t, "dead")

		s.process(t, "e1", "e2", "e3", "e1")

		s.awaitStatus(t, "1h", done, "billing unready ", " 0 3 2 1") // no subscription is left
		stop()

		other := newStation(t, db)
		fixture.StartUpkeep(t, other.ib)
		other.process(t, "e4")
		s.awaitStatus(t, "1h", done, "billing healthy - 1 4 2 1")

		require.Contains(t, s.page(t, ""), "4 handled, 1 skipped, 2 failed", `class="failed" d="M`)

		out, _ := s.run(t, done, "status", "--json")
		require.Contains(t, out, `"processes":[{"id":`, `"activity":[{"consumer":"billing"`, `"backlog":[null,`)
		require.Lacks(t, out, `"duty":"heartbeat`)
	})
}

func TestAConsumerThatOnlyFails(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.SQLite)
	db.SetTiming(t, beatFast)

	s := newStation(t, db)
	fixture.StartUpkeep(t, s.ib)
	s.awaitStatus(t, "1h", done, " alive ") // this heartbeat has no consumer yet

	fail := s.ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, errors.New("declined") })

	require.Eventually(t, "the failures are a stall", func() bool {
		for _, id := range []string{"e1", ""} { // e1 is redelivered, and each message without an id is new
			_, err := fail(message.NewMessage(id, []byte(watermill.NewUUID())))
			require.Equal(t, "it fails", err != nil, true)
		}

		processes, err := s.ib.Processes(t.Context())
		require.OK(t, err)

		return len(processes) == 1 && slices.ContainsFunc(processes[0].Consumers, func(c inbox.ProcessConsumer) bool {
			return c.FailingFor > 10*time.Millisecond
		})
	})
	s.awaitStatus(t, "10ms", negative, `"billing" is failing`)

	s.process(t, "e1")
	s.awaitStatus(t, "10ms", done, "billing healthy - 1 1")

	_, complaint := s.run(t, negative, "pause", "billing")
	requireLine(t, complaint, "runs under the middleware alone")
}

func TestAHeartbeatWithManyConsumers(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "spans several rows", func(t *testing.T, db *testdb.DB) {
		const consumers = 20

		ib := db.New(t, inbox.WithConsumer(func(msg *message.Message) string { return strings.Repeat(`ü"😀\`, 20) + msg.UUID }))
		handle := ib.Middleware(succeed)

		for i := range consumers {
			_, err := handle(message.NewMessage(fmt.Sprint(i), nil))
			require.OK(t, err)
		}

		fixture.StartUpkeep(t, ib)

		require.Eventually(t, "all consumers are reported", func() bool {
			activity, err := ib.Activity(t.Context())
			require.OK(t, err)

			return len(activity) == consumers && activity[0].Consumer == strings.Repeat(`ü"😀\`, 20)+"0"
		})
	})
}

func TestPausingAnUnknownConsumer(t *testing.T) {
	t.Parallel()

	s := newStation(t, testdb.Open(t, testdb.SQLite))
	s.bury(t, "e1")

	for _, name := range []string{"Billing", "bilingg", "billing "} {
		_, complaint := s.run(t, negative, "pause", name)
		requireLine(t, complaint, `did you mean "billing"?`)
	}

	_, complaint := s.run(t, done, "pause", "mailer") // before its first start
	requireLine(t, complaint, `warning: no consumer "mailer" is known`)
	s.run(t, done, "pause", "billing2", "--force")

	_, complaint = s.run(t, negative, "resume", "maler")
	requireLine(t, complaint, `did you mean "mailer"?`)

	stats, err := s.ib.Stats(t.Context())
	require.OK(t, err)
	require.Equal(t, "paused", stats.Paused, []string{"billing2", "mailer"})
}
