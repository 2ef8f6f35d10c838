package cli_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// lettersStation is a station whose consumers handle the payload "placed". They reject a payload that begins with
// "bad", and fail for any other payload.
type lettersStation struct {
	*station
	brokers map[string]running.Broker
}

func newLettersStation(t *testing.T, db *testdb.DB) lettersStation {
	t.Helper()
	db.SetTiming(t, reactSoon)

	s := lettersStation{&station{DB: db, ib: db.New(t)}, make(map[string]running.Broker)}
	router := running.NewRouter(t)

	handle := func(msg *message.Message) error {
		switch payload := string(msg.Payload); {
		case payload == "placed":
			return nil
		case strings.HasPrefix(payload, "bad"):
			return inbox.Reject(msg.Context(), errors.New("declined"))
		default:
			return errors.New("bank is down")
		}
	}

	for _, consumer := range []string{"billing", "mailer"} {
		s.brokers[consumer] = running.NewBroker()
		_, err := s.ib.AddConsumerHandler(router, consumer, "orders", s.brokers[consumer], handle)
		require.OK(t, err)
	}

	running.Run(t, router)

	return s
}

// orphan leaves a collision letter whose event an older version has purged with its link, and returns the letter's key.
func (s lettersStation) orphan(t *testing.T, consumer, id, payload string) inbox.Key {
	t.Helper()

	key := keyIn(consumer, id)

	s.brokers[consumer].Deliver(t, message.NewMessage(id, []byte("placed")))
	s.await(t, key, inbox.StateProcessed)
	s.brokers[consumer].Deliver(t, message.NewMessage(id, []byte(payload)))

	require.Eventually(t, "the event is purged", func() bool {
		s.run(t, done, "purge", "--older-than", "1ms", "--yes")

		return s.entryOf(t, key).State == ""
	})

	s.Exec(t, "DELETE FROM "+s.Table("inbox_steps")+" WHERE step LIKE '%(collision)'")

	dead := testdb.Dead(t, s.ib)

	return dead[len(dead)-1].Key
}

func (s lettersStation) await(t *testing.T, key inbox.Key, state inbox.State) {
	t.Helper()
	require.Eventually(t, "the event is "+string(state), func() bool { return s.entryOf(t, key).State == state })
}

// requireErases checks that a name finds a letter, and erases it.
func (s lettersStation) requireErases(t *testing.T, name string, letter inbox.Key) {
	t.Helper()

	shown, _ := s.run(t, done, "show", name)
	require.Contains(t, shown, letter.String())

	_, asked := s.run(t, negative, "erase", name)
	require.Contains(t, asked, letter.String(), "1 collision letter;")

	s.run(t, done, "erase", name, "--yes")

	e := s.entryOf(t, letter)
	require.Equal(t, "the letter is erased", e.Erasure != nil && e.Message == nil && e.Original == nil, true)
}

func TestErasureFindsTheLettersOfAPurgedEvent(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "by its id or key", func(t *testing.T, db *testdb.DB) {
		const id = "0b9f2c1e-5d43-4a7b-9c11-7e2f8a6d4b30"

		s := newLettersStation(t, db)
		key := keyIn("billing", "e2")

		s.requireErases(t, "e1", s.orphan(t, "billing", "e1", "paid"))
		s.requireErases(t, key.String(), s.orphan(t, "billing", "e2", "paid"))
		s.requireErases(t, strings.ToUpper(id), s.orphan(t, "billing", id, "paid"))
	})

	testdb.ForEach(t, allDialects, "by a long id, and spares an id with the same beginning", func(t *testing.T, db *testdb.DB) {
		s := newLettersStation(t, db)
		other := s.orphan(t, "billing", strings.Repeat("x", 300)+"2", "paid")

		// Of the first id, only the letter's form is too long for the table.
		for _, id := range []string{strings.Repeat("x", 250), strings.Repeat("x", 300) + "1"} {
			s.requireErases(t, id, s.orphan(t, "billing", id, "paid"))
		}

		require.Equal(t, "the other letter", s.entryOf(t, other).State, inbox.StateDead)
	})

	testdb.ForEach(t, allDialects, "after a requeue or an edit", func(t *testing.T, db *testdb.DB) {
		s := newLettersStation(t, db)

		rejected := s.orphan(t, "billing", "e1", "bad")
		s.run(t, done, "requeue", "--collisions", rejected.String())
		s.await(t, rejected, inbox.StateDead)
		s.requireErases(t, "e1", rejected)

		waiting := s.orphan(t, "billing", "e2", "paid")
		s.run(t, done, "requeue", "--collisions", waiting.String())
		s.await(t, waiting, inbox.StateWaiting)
		s.requireErases(t, "e2", waiting)

		edited := s.orphan(t, "billing", "e3", "paid")
		require.OK(t, s.ib.RequeueEdited(t.Context(), edited, s.entryOf(t, edited).Revision, []byte("bad edit")))
		s.await(t, edited, inbox.StateDead)
		s.requireErases(t, "e3", edited)
	})

	testdb.ForEach(t, pgxAndSQLite, "whose id is on record again", func(t *testing.T, db *testdb.DB) {
		s := newLettersStation(t, db)
		letter := s.orphan(t, "billing", "e1", "paid")

		s.brokers["billing"].Deliver(t, message.NewMessage("e1", []byte("placed")))
		s.requireErases(t, "e1", letter)
	})

	testdb.ForEach(t, pgxAndSQLite, "of one consumer, and spares an id of a letter's form", func(t *testing.T, db *testdb.DB) {
		s := newLettersStation(t, db)
		s.orphan(t, "billing", "e1", "paid")
		other := s.orphan(t, "mailer", "e1", "paid")

		lookalike := inbox.Event{Consumer: "billing", Source: "orders", ID: "e1#0123456789abcdef"}
		s.brokers["billing"].Deliver(t, message.NewMessage(lookalike.ID, []byte("bad")))
		s.await(t, inbox.KeyOf(lookalike), inbox.StateDead)

		_, said := s.run(t, usage, "erase", "e1", "--yes")
		require.Contains(t, said, "ambiguous")

		s.run(t, done, "erase", "e1", "--consumer", "billing", "--yes")

		dead := testdb.Dead(t, s.ib)
		require.Equal(t, "dead letters", len(dead), 2)
		require.Equal(t, "their keys", []inbox.Key{dead[0].Key, dead[1].Key}, []inbox.Key{other, inbox.KeyOf(lookalike)})
	})
}

func TestErasureBesideABacklog(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX, testdb.MySQL}, "fetches none of its entries", func(t *testing.T, db *testdb.DB) {
		const (
			backlog = 2000
			id      = "0b9f2c1e-5d43-4a7b-9c11-7e2f8a6d4b30" // may also be a key
		)

		s := newLettersStation(t, db)
		letter := s.orphan(t, "billing", id, "paid")
		s.orphan(t, "billing", "e2", "paid")

		wired, line := db.ThroughWire(t)
		cost := func(name string) int64 {
			before := line.Received.Load()
			(&station{DB: wired}).run(t, done, "erase", name, "--yes")

			return line.Received.Load() - before
		}

		alone := cost("e2")

		require.OK(t, s.ib.Pause(t.Context(), "refunder"))

		orders := running.NewBroker()
		sub, err := s.ib.Subscriber("refunder", orders)
		running.CloseLater(t, sub, err)

		_, err = sub.Subscribe(t.Context(), "refunds")
		require.OK(t, err)

		var messages []*message.Message
		for _, id := range running.Numbered("r%d", backlog) {
			messages = append(messages, message.NewMessage(id, nil))
		}

		orders.Deliver(t, messages...)

		if added := cost(id) - alone; added > 8*backlog { // half of the backlog's keys
			t.Errorf("the backlog costs %d bytes", added)
		}

		require.Equal(t, "the letter is erased", s.entryOf(t, letter).Erasure != nil, true)
	})
}

func TestAnErasuresResult(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, allDialects, "names the other consumers that still hold the id", func(t *testing.T, db *testdb.DB) {
		s := newLettersStation(t, db)

		for _, id := range []string{"e1", uuid.Must(uuid.NewV7()).String(), strings.Repeat("x", 300)} {
			for consumer, broker := range s.brokers {
				broker.Deliver(t, message.NewMessage(id, []byte("bad")))
				s.await(t, keyIn(consumer, id), inbox.StateDead)
			}

			result, _ := s.run(t, done, "erase", keyIn("billing", id).String(), "--yes")
			require.Contains(t, result, "1 erased\n", `consumer "mailer"`, keyIn("mailer", id).String())

			result, _ = s.run(t, done, "erase", id, "--consumer", "billing", "--yes", "--json")
			requireLine(t, result, `"erased":1`, `"consumer":"mailer"`, keyIn("mailer", id).String())

			result, _ = s.run(t, done, "erase", keyIn("mailer", id).String(), "--yes")
			require.Equal(t, "the result of the last erasure", result, "1 erased\n")
		}
	})

	testdb.ForEach(t, pgxAndSQLite, "names another consumer's letter, if both events are purged", func(t *testing.T, db *testdb.DB) {
		s := newLettersStation(t, db)
		s.orphan(t, "billing", "e1", "paid")
		other := s.orphan(t, "mailer", "e1", "paid")

		result, _ := s.run(t, done, "erase", "e1", "--consumer", "billing", "--yes")
		require.Contains(t, result, "1 erased\n", `consumer "mailer"`, other.String())
	})
}
