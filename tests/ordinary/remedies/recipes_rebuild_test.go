package remedies_test

import (
	"bytes"
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/cmd/inbox/cli"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// tests/brokers/foreign rebuilds a read model on Kafka. Report: laravel-event-sourcing 387.
func TestRebuildingAReadModel(t *testing.T) {
	t.Parallel()

	const rebuilt = "8 rows, 0 stranded, view is retired"

	followInBothWirings(t, []remedy{{
		name:     "under the middleware",
		sections: []string{"docs/replay.md#under-a-new-name"},
		run:      rebuild{add: addPlainView, mistake: keepingTheName}.run,
		problem:  "0 rows, 0 stranded, view is not retired",
		want:     rebuilt,
	}, {
		name:     "under AddHandler",
		sections: []string{"docs/replay.md#under-a-new-name"},
		run:      rebuild{add: addRetriedView, isStored: true, mistake: keepingStoredMessages}.run,
		problem:  "8 rows, 2 stranded, view is retired",
		want:     rebuilt,
	}, {
		name:     "under Subscriber",
		sections: []string{"docs/replay.md#under-a-new-name"},
		run:      rebuild{add: addStoredView, isStored: true, mistake: refusingOldEvents}.run,
		problem:  "0 rows, 0 stranded, view is retired",
		want:     rebuilt,
	}, {
		name:     "despite renamed-consumer",
		sections: []string{"docs/warnings.md#a-changed-identity"},
		run:      rebuild{add: addPlainView, mistake: declaringTheFormerName}.run,
		problem:  "0 rows, 0 stranded, view is retired",
		want:     rebuilt,
	}})

	follow(t, []remedy{{
		name:     "with its isolation level",
		sections: []string{"docs/replay.md#under-a-new-name"},
		engines:  []testdb.Engine{testdb.PQ}, // the other engines cannot report a transaction's level
		run:      renameWithAnIsolationLevel,
		problem:  "read committed",
		want:     "serializable",
	}})
}

func renameWithAnIsolationLevel(_ *testing.T, s *shop) (level string) {
	named := "view"
	if s.follows {
		named = "view-2"
	}

	s.open(inbox.WithConsumerTxOptions(named, &sql.TxOptions{Isolation: sql.LevelSerializable}))
	addPlainView(s, "view-2", func(msg *message.Message) error {
		return s.repo.QueryRowContext(msg.Context(), "SHOW transaction_isolation").Scan(&level)
	})
	s.run()
	s.deliver(newOrder(0))

	return level
}

type rebuildMistake int

const (
	noMistake rebuildMistake = iota
	keepingTheName
	keepingStoredMessages
	refusingOldEvents
	declaringTheFormerName
)

// rebuild follows the recipe. The careless service makes one mistake.
type rebuild struct {
	add      func(s *shop, name string, h message.NoPublishHandlerFunc)
	isStored bool // the old handler leaves a dead letter, and a message that waits for its retry
	mistake  rebuildMistake
}

func addPlainView(s *shop, name string, h message.NoPublishHandlerFunc) {
	s.router.AddConsumerHandler(name, "orders", s.source, h)
}

func addRetriedView(s *shop, name string, h message.NoPublishHandlerFunc) {
	require.OK(s.t, errorOf(s.ib.AddConsumerHandler(s.router, name, "orders", s.source, h, inbox.WithoutOrder())))
}

func addStoredView(s *shop, name string, h message.NoPublishHandlerFunc) {
	stored := s.subscriber(name, s.source)
	s.router.AddConsumerHandler(name, "orders", stored, func(msg *message.Message) error {
		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return h(msg) })
	})
}

func (r rebuild) deploy(s *shop, name string, h message.NoPublishHandlerFunc, opts ...inbox.Option) (stop func()) {
	s.pool.SetDuration(s.t, "Settle", 50*time.Millisecond)
	s.openForSlowHandler(opts...)
	r.add(s, name, h)

	return s.run()
}

func (r rebuild) runTheOldHandler(t *testing.T, old *shop, topic []*message.Message) {
	stop := r.deploy(old, "view", func(msg *message.Message) error {
		switch {
		case r.isStored && numberOf(msg) == 0:
			return inbox.Reject(msg.Context(), errBadOrder)
		case r.isStored && numberOf(msg) == 1:
			return inbox.RetryAfter(msg.Context(), time.Hour, errBadOrder)
		default:
			return old.charge(msg)
		}
	})
	old.deliver(topic...)

	require.Eventually(t, "the old handler's results", func() bool {
		failed := len(testdb.Dead(t, old.ib)) + len(testdb.Entries(t, old.ib, inbox.Filter{State: inbox.StateWaiting}))
		isRecorded := len(old.db.Lines(t, "SELECT duty FROM "+old.db.Table("inbox_upkeep")+" WHERE duty = 'consumer view'")) > 0

		return isRecorded && len(old.db.Effects(t))+failed == orders
	})
	require.Eventually(t, "a heartbeat names the old handler", func() bool { // inbox mark refuses an unknown consumer
		health, err := old.ib.Health(t.Context(), 0)
		require.OK(t, err)

		return slices.ContainsFunc(health.Consumers, func(c inbox.ConsumerHealth) bool { return c.Consumer == "view" })
	})
	old.command(foundNothing, "unpublished")
	stop()
}

func (r rebuild) run(t *testing.T, s *shop) string {
	if s.follows {
		r.mistake = noMistake
	}

	topic := newOrders(orders)
	for i := range topic {
		topic[i].UUID = fmt.Sprint("01ARZ3NDEKTSV4RRFFQ69G5FA", i) // a ULID of 2016
	}

	old := s.newInstance()
	r.runTheOldHandler(t, old, topic)

	if r.isStored && r.mistake != keepingStoredMessages {
		s.command(succeeds, "cancel", "--consumer", "view", "--all", "--yes")
		s.command(succeeds, "discard", "--consumer", "view", "--all", "--yes")
	}

	if !r.isStored {
		s.command(foundNothing, "cancel", "--consumer", "view", "--all", "--yes")
		s.command(foundNothing, "discard", "--consumer", "view", "--all", "--yes")
	}

	s.db.Exec(t, "DELETE FROM "+s.db.Table("effects"))
	r.replay(t, s, slices.Concat(topic, topic))

	if r.mistake != keepingTheName {
		s.command(succeeds, "mark", "view", "retired")
	}

	state := "not retired"
	if s.isRetired("view") {
		state = "retired"
	}

	stranded := s.db.Count(t, "inbox_payloads") - len(testdb.Entries(t, s.ib, inbox.Filter{Consumer: "view-2", State: inbox.StateDead}))

	return fmt.Sprint(s.db.Count(t, "effects"), " rows, ", stranded, " stranded, view is ", state)
}

func (r rebuild) replay(t *testing.T, s *shop, topic []*message.Message) {
	name, opts := "view-2", []inbox.Option(nil)

	switch r.mistake {
	case keepingTheName:
		name = "view"
	case refusingOldEvents:
		opts = append(opts, inbox.WithRefuseOlderThan(24*time.Hour))
	case declaringTheFormerName:
		opts = append(opts, formerly("view"))
	case noMistake, keepingStoredMessages:
	}

	r.deploy(s, name, s.charge, opts...)
	s.deliver(topic...)

	require.Eventually(t, "the end of the replay", func() bool {
		return len(testdb.Entries(t, s.ib, inbox.Filter{Consumer: name, State: inbox.StateUnprocessed})) == 0
	})

	if s.follows {
		s.awaitWarning("renamed-consumer")
		s.expected = []string{"renamed-consumer"}

		findings, err := s.ib.Check(t.Context())
		require.OK(t, err)
		require.ErrorNames(t, fmt.Errorf("findings: %+v", findings), "identity", "unless it is to rebuild a read model")
	}
}

// isRetired reads the JSON of inbox status, because its text also has the word "retired" in a hint about a consumer that is down.
func (s *shop) isRetired(consumer string) bool {
	s.t.Helper()

	type health struct{ Consumer, State string }

	var status struct{ Health []health }

	require.OK(s.t, json.Unmarshal([]byte(s.command(succeeds, "status", "--json")), &status))

	return slices.Contains(status.Health, health{consumer, string(inbox.HealthRetired)})
}

// Exit codes of the inbox command.
const (
	succeeds     = 0
	foundNothing = 1
)

// command runs the inbox command, and returns its output.
func (s *shop) command(wantCode int, args ...string) string {
	s.t.Helper()

	env := map[string]string{"INBOX_DSN": s.db.DSN, "INBOX_TABLE": s.db.Inbox()}
	if s.db.Engine.Dialect == inbox.SQLite {
		env["INBOX_DSN"] = "sqlite:" + s.db.DSN
	}

	var out, complaints bytes.Buffer
	if code := cli.Run(s.t.Context(), args, func(name string) string { return env[name] }, new(bytes.Buffer), &out, &complaints); code != wantCode {
		s.t.Fatalf("inbox %v: exit code %d\n%s%s", args, code, &out, &complaints)
	}

	return out.String()
}
