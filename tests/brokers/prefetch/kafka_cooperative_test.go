package prefetch_test

import (
	"testing"
	"time"

	"github.com/IBM/sarama"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/kafka"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// cooperative returns a configuration under which sarama keeps one session while partitions come and go.
func (tp *topic) cooperative() wmkafka.SubscriberConfig {
	config := tp.config()
	rebalance := &config.OverwriteSaramaConfig.Consumer.Group.Rebalance
	rebalance.GroupStrategies = []sarama.BalanceStrategy{sarama.NewBalanceStrategyCooperativeSticky()}
	rebalance.Timeout = 5 * time.Minute // so that a member which ignores a revocation fails the test

	return config
}

func TestACooperativePartitionMovesAndComesBack(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 2, nil)
	w := newWork(t)
	publish := func(prefix string, n int) {
		w.expect(ids(prefix, n)...)
		tp.spread(2, ids(prefix, n)...)
		w.awaitDone()
	}

	w.start(tp.subscriber(tp.cooperative()), tp.name, nil)
	publish("alone", 40)

	served := make(chan struct{}, 1000)
	leave := w.start(tp.subscriber(tp.cooperative()), tp.name, func(*message.Message) error {
		served <- struct{}{}

		return nil
	})

	require.Eventually(t, "the second member has a partition", func() bool {
		publish(time.Now().Format("150405.000000"), 2)

		return len(served) > 0
	})

	leave()
	publish("returned", 40)
	tp.awaitCommitted(tp.ends())
	w.requireOnce()
}

func TestACooperativePartitionIsReleasedWhileItsWindowIsFull(t *testing.T) {
	t.Parallel()

	tp := sharedTopic(t, 2, nil)
	tp.spread(2, ids("m", 1000)...)

	config := tp.cooperative()
	config.Tracer = wmkafka.NewOTELSaramaTracer() // which wraps the claims

	stuck := newWorkInMemory(t)
	stuck.start(tp.subscriber(config, kafka.WithPrefetch(2)), tp.name, func(*message.Message) error { return errFails })
	require.Eventually(t, "both partitions are stuck", func() bool { return stuck.runsOf("m-0") > 3 && stuck.runsOf("m-1") > 3 })

	healthy := newWorkInMemory(t)
	healthy.start(tp.subscriber(tp.cooperative()), tp.name, nil)
	healthy.awaitDoneCount(500)
}
