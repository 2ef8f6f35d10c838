package foreign_test

// These tests follow "Under a new name" and "Rewind the topic" in docs/replay.md.

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// rewind runs the recipe's command, which must exit with code 0, and returns its output as an error.
func (v *view) rewind(group string) error {
	v.t.Helper()

	tool, err := servers.KafkaConsumerGroups(v.t.Context(),
		"--bootstrap-server", v.addr, "--group", group, "--topic", v.topic, "--reset-offsets", "--to-earliest", "--execute")
	require.OK(v.t, err)

	output, err := tool.CombinedOutput()
	require.OK(v.t, err)

	return errors.New(string(output))
}

func TestKafkasToolRewindsOnlyAGroupWithoutMembers(t *testing.T) {
	t.Parallel()

	v, other := newView(t, underMiddleware, false), newView(t, underMiddleware, false)
	v.send(eventOf("a"), eventOf("b"))
	other.send(eventOf("x"))

	other.service = v.service
	group := "shop" + v.service

	old := v.deploy("view", "shop")
	v.awaitProcessed(old, "view", 2)
	old.stop()

	neighbour := other.deploy("audit", "shop")
	other.awaitProcessed(neighbour, "audit", 1)
	require.ErrorNames(t, v.rewind(group), "Error", "can only be reset if the group", "is inactive")

	neighbour.stop()
	v.db.Exec(t, "DELETE FROM "+v.db.Table("effects"))
	require.ErrorNames(t, v.rewind(group), "NEW-OFFSET")

	require.Equal(t, "the rebuilt rows", v.awaitProcessed(v.deploy("view-2", "shop"), "view-2", 2), map[string]int{"a": 1, "b": 1})
}

// The versions of an account are records without a key, in one partition.
func TestAReplayKeepsItsOrder(t *testing.T) {
	t.Parallel()

	for name, isPreset := range map[string]bool{"Watermill's subscriber keeps it": false, "a preset in its place keeps it": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			v := newView(t, underMiddleware, isPreset)

			var versions []*sarama.ProducerMessage

			for number := range 2 {
				record := eventOf("")
				record.Key, record.Value = nil, sarama.StringEncoder(strconv.Itoa(number))
				versions = append(versions, record)
			}

			v.send(versions...)

			var applied running.List[string]

			sub, err := v.subscriber("view-2")
			running.CloseLater(t, sub, err)

			newer, router := make(chan struct{}), running.NewRouter(t)
			router.AddMiddleware(inbox.FailuresOnly(nil), fixture.New(t, v.db).Inbox.Middleware)
			router.AddConsumerHandler("view-2", v.topic, sub, func(msg *message.Message) error {
				if string(msg.Payload) == "1" {
					defer close(newer)
				} else { // the old version is slow
					select {
					case <-newer:
					case <-time.After(time.Second):
					}
				}

				applied.Add(string(msg.Payload))

				return nil
			})
			running.Run(t, router)

			await(t, "the replay", func() bool { return len(applied.All()) == len(versions) })
			require.Equal(t, "the last version is applied last", applied.All()[1], "1")
		})
	}
}
