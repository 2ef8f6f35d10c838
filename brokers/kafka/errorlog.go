package kafka

import (
	"errors"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// errorKinds limits the log during an outage, in which sarama reports every retry of every partition. A kind is one of
// Kafka's error codes; errors without a code, such as network errors, are one kind together. The zero value is ready to
// use, and safe for concurrent use.
type errorKinds struct{ limit preset.LogLimit }

// due reports whether err should be logged, and if so records that it was.
func (k *errorKinds) due(err error, now time.Time) bool {
	code, _ := errors.AsType[sarama.KError](err)

	return k.limit.Due(code, now)
}

// logClientError logs an error after which the subscription continues. Repetitions get the debug level, and so do
// commits that Kafka refuses during a rebalance: at worst, their records are delivered again.
func (c *consumer) logClientError(err error) {
	if isPermanent(err) {
		c.refusal.Store(&err) // for the next health check; see fetchState
	}

	rebalancing := isAny(err, sarama.ErrRebalanceInProgress, sarama.ErrIllegalGeneration)
	if rebalancing || !c.errorKinds.due(err, time.Now()) {
		c.logger.Debug("A request to Kafka has failed", c.withError(err))

		return
	}

	bridge.LogError(c.logger, "kafka-request-failed", err, c.fields)
}

// logLoss reports that the subscription is not a member of its group. Only the health monitor logs errors for that, so
// that an outage is not logged once per attempt.
func (c *consumer) logLoss(msg string, err error) {
	c.logger.Debug(msg, c.withError(err))
	c.health.Lost(c.explainUnknownTopic(err))
}

func (c *consumer) withError(err error) watermill.LogFields {
	return c.fields.Add(watermill.LogFields{"err": err.Error()})
}
