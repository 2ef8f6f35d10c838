package cli_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// failOnce stores messages and fails the first of them. The others wait behind it if opts give them its ordering key.
func (s *station) failOnce(t testing.TB, opts []inbox.SubscriberOption, messages ...*message.Message) {
	t.Helper()

	broker := running.NewBroker()
	stored, stop := fixture.Subscribe(t, s.ib, broker, append(opts, inbox.WithBackoff(time.Hour, time.Hour))...)
	broker.Deliver(t, messages...)

	first := require.Await(t, "the first message", stored)
	_, err := inbox.RecordErrors(func(*message.Message) ([]*message.Message, error) { return nil, errors.New("timeout") })(first)
	require.ErrorNames(t, err, "timeout")
	first.Nack()

	// Closing earlier would return the message without its backoff.
	require.Eventually(t, "the failure is recorded", func() bool {
		return slices.ContainsFunc(append(testdb.Unfinished(t, s.ib), testdb.Dead(t, s.ib)...), func(e inbox.Entry) bool {
			return e.Event.ID == first.UUID && e.LastError != ""
		})
	})
	stop()
}

func (s *station) handle(t testing.TB, id string, h message.HandlerFunc) {
	t.Helper()

	_, err := s.ib.Middleware(h)(message.NewMessage(id, nil))
	require.OK(t, err)
}

// call processes an event whose handler keeps the results of calls.
func (s *station) call(t testing.TB, id string, results ...string) {
	t.Helper()

	broker := running.NewBroker()
	sub, err := s.ib.Subscriber("caller", broker)
	require.OK(t, err)

	stored, err := sub.Subscribe(t.Context(), "orders")
	require.OK(t, err)

	broker.DeliverIDs(t, id)
	msg := require.Await(t, "the message", stored)

	for i, result := range results {
		_, err := inbox.Once(msg.Context(), fmt.Sprintf("%03d", i), func(context.Context) ([]byte, error) { return []byte(result), nil })
		require.OK(t, err)
	}

	msg.Ack()
	require.OK(t, sub.Close())
}

// searchOneByOne returns the id and the part of each match, with a call for each.
func (s *station) searchOneByOne(t testing.TB, q inbox.MessageQuery) (found []string) {
	t.Helper()

	for q.Limit = 1; ; {
		matches, next, err := s.ib.SearchMessages(t.Context(), q)
		require.OK(t, err)

		for _, m := range matches {
			found = append(found, m.Event.ID+": "+string(m.Part))
		}

		if q.Cursor = next; next == "" {
			return found
		}
	}
}

func TestSearch(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "finds a text wherever the inbox keeps it", func(t *testing.T, db *testdb.DB) {
		const name = "Ann & Co"

		s := newStation(t, db, inbox.WithLogger(watermill.NopLogger{}))
		mentioning := func(id string) *message.Message { return message.NewMessage(id, []byte("\xff order of "+name)) }

		testdb.Bury(t, s.ib, "billing", "orders", errors.New("declined"), mentioning("edited"))
		s.run(t, done, "edit", "edited", "--replace", name, "--with", "Bob & Co")
		s.work(t)

		testdb.Bury(t, s.ib, "billing", "orders", errors.New("declined"), mentioning("dead"), message.NewMessage("id of "+name, nil))
		testdb.Bury(t, s.ib, "billing", "orders", errors.New("no mailbox for "+name), message.NewMessage("discarded", nil))
		s.run(t, done, "discard", "discarded")

		byCustomer := []inbox.SubscriberOption{inbox.WithOrderingKey(func(*message.Message) string { return "customer" })}
		s.failOnce(t, byCustomer, mentioning("retrying"), mentioning("behind"), message.NewMessage("other", nil))

		s.handle(t, "replied", func(*message.Message) ([]*message.Message, error) {
			return []*message.Message{mentioning("receipt")}, nil
		})
		s.handle(t, "unrelated", func(*message.Message) ([]*message.Message, error) {
			return []*message.Message{message.NewMessage(name, nil)}, nil
		})
		s.call(t, "called", name)

		found := s.searchOneByOne(t, inbox.MessageQuery{Payload: name})
		slices.Sort(found[min(3, len(found)):]) // steps are in the order of their keys
		require.Equal(t, "matches", found, []string{
			"behind: message", "retrying: message", "dead: message", "called: step", "discarded: last error", "edited: original", "replied: output",
		})
		require.Equal(t, "waiting", s.searchOneByOne(t, inbox.MessageQuery{Payload: name, State: inbox.StateWaiting}), []string{"retrying: message"})
		require.Equal(t, "by error", s.searchOneByOne(t, inbox.MessageQuery{Error: "TIMEOUT"}), []string{"retrying: message"})
		require.Equal(t, "of another consumer", s.searchOneByOne(t, inbox.MessageQuery{Payload: name, Consumer: "mailer"}), nil)

		_, complaint := s.run(t, negative, "cancel", "--payload", name)
		requireLine(t, complaint, "2 unprocessed events match")

		out, _ := s.run(t, done, "search", name)
		require.Contains(t, strings.Join(strings.Fields(out), " "), keyOf("retrying")+" waiting", keyOf("discarded")+" discarded", "output event replied of billing")

		out, _ = s.run(t, done, "search", name, "--json")
		erase := s.command("erase", "-", "--yes")
		erase.Stdin = strings.NewReader(out)
		out, _ = run(t, erase, done)
		requireLine(t, out, "7 erased")
		s.run(t, negative, "search", name)

		for _, q := range []inbox.MessageQuery{{Cursor: "9.0.0." + keyOf("e1")}, {Cursor: "x"}, {Limit: -1}, {State: "lost"}} {
			_, _, err := s.ib.SearchMessages(t.Context(), q)
			require.ErrorNames(t, err, "MessageQuery.")
		}
	})
}

func TestSearchFindsAStepBeyondAPage(t *testing.T) {
	t.Parallel()

	results := make([]string, 300)
	for i := range results {
		results[i] = fmt.Sprintf("<%d>", i)
	}

	s := newStation(t, testdb.Open(t, testdb.SQLite))
	s.call(t, "e1", results...)

	for _, text := range []string{"<0>", "<299>", "<"} {
		require.Equal(t, "matches of "+text, s.searchOneByOne(t, inbox.MessageQuery{Payload: text}), []string{"e1: step"})
	}
}

func TestAUUIDInAnotherCase(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "is found as the producer sent it", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db, inbox.WithKnownProducers())

		for _, id := range []string{"7c9e6679-7425-40de-944b-e07fc1f900e7", uuid.Must(uuid.NewV7()).String()} {
			sent := strings.ToUpper(id)
			s.bury(t, sent)

			for _, args := range [][]string{nil, {"--consumer=billing", "--source=orders"}} {
				out, _ := s.run(t, done, append([]string{"show", sent}, args...)...)
				require.Contains(t, out, keyOf(id))
			}

			require.Contains(t, s.page(t, "event?id="+sent), keyOf(id))
			s.run(t, done, "discard", sent)
			s.run(t, done, "erase", sent, "--yes")
			s.run(t, done, "forget", sent, "--consumer=billing", "--source=orders", "--yes")
			s.run(t, negative, "show", id)
		}

		const lower, upper = "7c9e6679-7425-40de-944b-e07fc1f900e7", "7C9E6679-7425-40DE-944B-E07FC1F900E7"

		exact := newStation(t, db) // for which these are two events
		exact.bury(t, lower, upper)
		require.Equal(t, "events with the id", len(testdb.Entries(t, exact.ib, inbox.Filter{EventID: upper})), 1)
		exact.run(t, done, "discard", upper)
		require.Equal(t, "the other event", exact.entry(t, lower).State, inbox.StateDead)
	})
}

func TestABlockingDeadLetter(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "shows its key and the messages behind it", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db, inbox.WithLogger(watermill.NopLogger{}))

		block := func(key func(*message.Message) string, ids ...string) {
			var messages []*message.Message
			for _, id := range ids {
				messages = append(messages, message.NewMessage(id, []byte("customer <7>")))
			}

			s.failOnce(t, []inbox.SubscriberOption{inbox.WithOrderingKey(key), inbox.WithStrictOrder(), inbox.WithMaxAttempts(1)}, messages...)
		}

		block(func(msg *message.Message) string { return string(msg.Payload) }, "e1", "e2", "e3")
		block(func(*message.Message) string { return uuid.NewString() }, "unnamed") // as a key from the broker's context

		for _, args := range [][]string{{"dead", "--blocking"}, {"show", "e1"}} {
			out, _ := s.run(t, done, args...)
			require.Contains(t, out, "its ordering key customer <7> with 2 messages behind it")
		}

		out, _ := s.run(t, done, "dead", "--json")
		require.Contains(t, out, `"ordering_key":"customer <7>","behind":2`, `"ordering_key":"#`)
		require.Contains(t, s.page(t, "blocked"), "<code>customer &lt;7&gt;</code>", `"Waiting behind">2<`, `"Waiting behind">0<`)
		require.Contains(t, s.page(t, "event?id=e1"), "<code>customer &lt;7&gt;</code>, with <b>2 messages</b>")
		require.Equal(t, "steps", s.entry(t, "e1").Steps, nil)
	})
}

//nolint:paralleltest // it measures the allocations of the whole process
func TestListsLoadNoPayloads(t *testing.T) {
	const size = 8 << 20

	for _, engine := range testdb.Sample(t, "lists", testdb.PGX, testdb.SQLite, testdb.MySQL) {
		s := newStation(t, testdb.Open(t, engine), inbox.WithLogger(watermill.NopLogger{}))
		longID := strings.Repeat("i", 5000)

		testdb.Bury(t, s.ib, "billing", "orders", errors.New("declined"), message.NewMessage(longID, make([]byte, size)))
		s.failOnce(t, nil, message.NewMessage("e2", make([]byte, size)))

		for id, args := range map[string][]string{longID: {"dead", "--json"}, "e2": {"stale", "--older-than=0s", "--json"}} {
			var before, after runtime.MemStats

			runtime.ReadMemStats(&before)
			out, _ := s.run(t, done, args...)
			runtime.ReadMemStats(&after)

			require.Contains(t, out, `"topic":"orders"`, `"message_uuid":"`+id+`"`, `"event_id":"`+id+`"`)

			if allocated := after.TotalAlloc - before.TotalAlloc; allocated >= size {
				t.Errorf("%s on %s allocated %d bytes", args[0], engine.Name, allocated)
			}
		}
	}
}

func TestOperatingTablesWithShardKeys(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "keeps resolutions with their events, and heartbeats at home", func(t *testing.T, db *testdb.DB) {
		s := newStation(t, db, inbox.WithShardKey(func(*message.Message) (string, error) { return "tenant", nil }))
		s.bury(t, "e1")
		require.Equal(t, "matches", s.searchOneByOne(t, inbox.MessageQuery{Payload: "secret"}), []string{"e1: message"})

		_, err := s.ib.Discard(t.Context(), s.entry(t, "e1").Key)
		require.OK(t, err)
		require.Equal(t, "steps on the event's shard", db.Int(t, "SELECT count(*) FROM "+db.Table("inbox_steps")+" WHERE shard_key = 'tenant'"), 1)
		require.Equal(t, "matches", s.searchOneByOne(t, inbox.MessageQuery{Payload: "customer"}), []string{"e1: last error"})

		fixture.StartUpkeep(t, s.ib)
		require.Eventually(t, "the failure is counted", func() bool {
			activity, err := s.ib.Activity(t.Context())
			require.OK(t, err)

			return len(activity) == 1 && slices.ContainsFunc(activity[0].Minutes, func(m inbox.ActivityMinute) bool { return m.Failed == 1 })
		})
	})
}
