package kafka

import (
	"context"

	"github.com/IBM/sarama"
)

// revocationWatcher gives each ConsumeClaim a session whose context ends when its partition is revoked.
//
// In a cooperative rebalance, sarama keeps the session and only closes the claim's channels. While the prefetch is used
// up, ConsumeClaim reads no records, so it would not notice that, and would block the group until the rebalance
// timeout. The claim's error channel closes at the same time and can always be read. A tracer hides that channel, so
// this handler must be the outermost.
type revocationWatcher struct {
	sarama.ConsumerGroupHandler
	logError func(error)
}

func (w revocationWatcher) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	ctx, revoke := context.WithCancel(session.Context())
	defer revoke()

	if partition, ok := claim.(sarama.PartitionConsumer); ok {
		go func() {
			defer revoke()

			for err := range partition.Errors() {
				w.logError(err)
			}
		}()
	}

	return w.ConsumerGroupHandler.ConsumeClaim(claimSession{session, ctx}, claim)
}

type claimSession struct {
	sarama.ConsumerGroupSession
	ctx context.Context
}

func (s claimSession) Context() context.Context { return s.ctx }
