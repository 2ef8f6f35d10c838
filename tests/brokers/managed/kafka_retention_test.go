//go:build linux && !sharedservers

package managed_test

import (
	"context"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The test checks "How long to keep" in docs/retention.md. It needs its own broker, because a shared broker may look for
// expired records only every five minutes.
func TestKafkaRedeliversForItsRetentionPlusASegment(t *testing.T) {
	t.Parallel()

	const day = 24 * time.Hour

	server := servers.StartPrivate(t, servers.NewKafka(t.TempDir()))

	tp := newTopic(t, server.Addr(), 2)
	now := time.Now()
	oldest := now.Add(-14*day + 2*time.Hour)
	unexpired := now.Add(-7*day + time.Hour)

	// The records must not expire before their successors exist.
	tp.configure("retention.ms", "-1")
	tp.publishAt(0, "almost 14 days", oldest)
	tp.publishAt(0, "in the same segment", unexpired)
	tp.publishAt(1, "14 days", now.Add(-14*day))
	tp.publishAt(1, "in the next segment", unexpired)
	require.OK(t, tp.admin.AlterConfig(sarama.TopicResource, tp.name, nil, false)) // back to the defaults

	require.Eventually(t, "Kafka deletes the record of 14 days", func() bool {
		first, err := tp.client.GetOffset(tp.name, 1, sarama.OffsetOldest)

		return err == nil && first == 1
	})

	for retention, want := range map[time.Duration]int{8 * day: 2, 30 * day: 1} {
		db := testdb.OpenWithEffects(t, testdb.PQ)
		s := fixture.New(t, db, fixture.Consumer("billing"))
		charge := func(id string) {
			require.OK(t, s.Handle(id, func(ctx context.Context) error { return s.Write(ctx, id) }))
		}

		charge("almost 14 days")
		db.Exec(t, "UPDATE "+db.Table("inbox")+" SET received_at = $1, processed_at = $1", oldest)
		_, err := s.Inbox.Purge(t.Context(), retention)
		require.OK(t, err)

		tp.group = clients.NewName()
		sub := tp.subscriber()
		messages := clients.Subscribe(t, sub, tp.name)

		for range 3 {
			msg := require.Await(t, "a remaining record", messages)
			charge(msg.UUID)
			msg.Ack()
		}

		require.OK(t, sub.Close())
		require.Equal(t, "charges with a retention of "+retention.String(), db.Effects(t)["almost 14 days"], want)
	}
}
