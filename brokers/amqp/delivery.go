package amqp

import (
	"slices"
	"strconv"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// These are the arguments of the client's Ack, Reject and Nack.
const (
	onlyThis  = false // do not answer the channel's earlier deliveries too
	requeue   = true
	noRequeue = false // the server dead-letters or drops the message
)

// delivery is an unfinished message of a subscription. It is acked on the channel that delivered it.
type delivery struct {
	*consumer
	delivered amqp.Delivery
	received  time.Time
	failures  int // how often the message has failed in this process; the server has not counted these failures
}

func (c *consumer) delivery(delivered amqp.Delivery) prefetch.Delivery {
	d := &delivery{consumer: c, delivered: delivered, received: time.Now()}

	return prefetch.Delivery{
		BrokerMessage: d,
		Retain:        d.retain,
		Context:       c.values,
		Redelivered:   delivered.Redelivered,
	}
}

func (d *delivery) Unmarshal() (*message.Message, error) {
	delivered := d.delivered
	if d.settings.OrderingKey != nil { // a handler may change the payload in place, and a retry needs the original
		delivered.Body = slices.Clone(delivered.Body)
	}

	msg, err := d.config.Marshaler.Unmarshal(delivered)
	if err != nil {
		return nil, err
	}

	if d.failedLocally() {
		msg.Metadata.Set(deliveryCountHeader, strconv.Itoa(d.deliveryCount()))
	}

	if d.delivered.Redelivered || d.failedLocally() {
		msg.Metadata.Set(wmamqp.MetadataRedeliveredKey, "true")
	}

	return msg, nil
}

func (d *delivery) Ack() {
	d.logFailure("ack", d.delivered.Ack(onlyThis))
}

// Nack uses basic.reject: since RabbitMQ 4.3 that counts for a queue's delivery limit, while basic.nack does not, see
// https://www.rabbitmq.com/docs/4.3/nack.
func (d *delivery) Nack() time.Duration {
	if d.nackMayDrop() {
		bridge.LogError(d.logger, "rabbitmq-delivery-limit", nil, d.fields.Add(d.Fields()))
	}

	if d.config.Consume.NoRequeueOnNack || d.exhausted() {
		d.logFailure("reject", d.delivered.Reject(noRequeue))

		return prefetch.NoRedelivery
	}

	if d.retainTimedOut() {
		bridge.LogError(d.logger, "rabbitmq-requeued", errRetainTimeout, d.fields.Add(d.Fields()))
	}

	if !d.closeRequeues.Load() { // otherwise the closing of the channel requeues the message, in order
		d.logFailure("reject", d.delivered.Reject(requeue))
	}

	return 0 // the server redelivers the message without a delay
}

// Return requeues the message, even with NoRequeueOnNack, since no handler has failed. For an ordered consumer, it
// leaves that to the closing of the channel.
func (d *delivery) Return() {
	if !d.closeRequeues.Load() {
		d.logFailure("return", d.delivered.Nack(onlyThis, requeue))
	}
}

// logFailure logs a failed ack, reject or return. Such a failure means that the channel is closed, so the server will
// deliver the message again.
func (d *delivery) logFailure(what string, err error) {
	if err != nil {
		d.logger.Info("Cannot "+what+" message, it will be delivered again",
			d.fields.Add(d.Fields()).Add(watermill.LogFields{"err": err.Error()}))
	}
}

func (d *delivery) Fields() watermill.LogFields {
	return watermill.LogFields{"amqp_delivery_tag": d.delivered.DeliveryTag, "amqp_message_id": d.delivered.MessageId}
}
