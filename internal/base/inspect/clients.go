package inspect

import (
	"reflect"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
)

// SkipsConfirmations reports whether pub is watermill-amqp's publisher without Publish.ConfirmDelivery.
func SkipsConfirmations(pub message.Publisher) bool {
	v := innermost[publishing](pub)

	return belongsTo(v, "-amqp") && isFalse(field(v, "config", "Publish", "ConfirmDelivery"))
}

// LacksConfirmations reports whether pub comes from version 1 of watermill-amqp, which has no such setting.
func LacksConfirmations(pub message.Publisher) bool {
	return belongsTo(innermost[publishing](pub), "-amqp/pkg/")
}

// AcksWholeBatches reports whether sub is watermill-sql's subscriber on a queue, and fetches several rows at once. A
// queue's offsets adapter acks all fetched rows, even those behind a message that has met the ack deadline or Close.
func AcksWholeBatches(sub message.Subscriber) bool {
	config := field(innermost[subscribing](sub), "config")
	offsets := field(config, "OffsetsAdapter")
	size := field(config, "SchemaAdapter", "SubscribeBatchSize")

	isQueue := belongsTo(offsets, "-sql") && strings.HasSuffix(offsets.Type().Name(), "QueueOffsetsAdapter")

	return isQueue && size.CanInt() && size.Int() != 1 // 0 means 100
}

// AcksByItself reports whether sub is watermill-nats's subscriber on JetStream, and lets nats.go ack each message when
// the subscriber stops waiting for it.
func AcksByItself(sub message.Subscriber) bool {
	options, known := jetStreamOptionsOf(innermost[subscribing](sub))

	return known && !options.isManual && !options.isOrdered && options.ackPolicy != ackNone
}

// LosesIdleConsumer reports whether sub comes from watermill-nats's package jetstream, and creates a consumer that is not
// durable. The server deletes that consumer while a message is held, and the subscriber never notices.
func LosesIdleConsumer(sub message.Subscriber) bool {
	v := innermost[subscribing](sub)
	builder := functionName(field(v, "consumerBuilder"))

	// Inlining changes the name of a closure, but keeps its constructor as a part.
	isEphemeral := strings.Contains(builder, ".EphemeralConsumer.") || strings.Contains(builder, ".GroupedConsumer.")

	return belongsTo(v, "-nats") && isEphemeral
}

// Redelivers reports whether sub is one of Watermill's subscribers, with settings under which a message that it has
// cancelled comes again unless it is acked: after an ack deadline, and also after a restart.
func Redelivers(sub message.Subscriber) bool {
	return amqpRedelivers(sub) || kafkaRedelivers(sub) || natsRedelivers(sub) || redisRedelivers(sub) ||
		sqlRedelivers(sub)
}

// LimitsDeliveries reports whether sub is watermill-nats's subscriber with MaxDeliver.
func LimitsDeliveries(sub message.Subscriber) bool {
	options, known := jetStreamOptionsOf(innermost[subscribing](sub))

	return known && options.maxDeliver > 0
}

// BindsConsumer reports whether sub reads a JetStream consumer whose settings it does not show.
func BindsConsumer(sub message.Subscriber) bool {
	v := innermost[subscribing](sub)
	options, _ := jetStreamOptionsOf(v)

	return options.isBound || belongsTo(v, "-nats") && field(v, "consumerBuilder").IsValid()
}

// Forgets returns from when on sub would not deliver an unacked message again. It looks through a service's own
// wrappers, because a wrapper has no other copy either.
func Forgets(sub message.Subscriber) msgstate.Forgetting {
	v := innermost[subscribing](sub)
	config := field(v, "config")

	switch {
	case isGoChannel(v):
		return msgstate.InProcess
	case belongsTo(v, "/pubsub/gochannel"), // a FanOut has already acked the message to its broker
		belongsTo(v, "-amqp") && isTrue(field(config, "Consume", "NoRequeueOnNack")),
		belongsTo(v, "-nats") && isTrue(field(config, "JetStream", "Disabled")):
		return msgstate.AtOnce
	case belongsTo(v, "-amqp") && isTrue(field(config, "Queue", "Exclusive")),
		belongsTo(v, "-redisstream") && hasNoGroup(config) && field(config, "FanOutOldestId").String() == "$":
		return msgstate.AtStop
	case belongsTo(v, "-amqp") && isTrue(field(config, "Queue", "AutoDelete")),
		belongsTo(v, "-kafka") && hasNoGroup(config) && !beginsAtOldest(config),
		belongsTo(v, "-nats") && natsMaySkip(v),
		belongsTo(v, "-http"): // its caller may not try again
		return msgstate.Perhaps
	default:
		return msgstate.Never
	}
}

// IsGoChannel reports whether pub is a GoChannel, or a wrapper around one.
func IsGoChannel(pub message.Publisher) bool { return isGoChannel(innermost[publishing](pub)) }

func isGoChannel(v reflect.Value) bool {
	return belongsTo(v, "/pubsub/gochannel") && v.Type().Name() == "GoChannel"
}

func hasNoGroup(config reflect.Value) bool {
	group := field(config, "ConsumerGroup")

	return group.Kind() == reflect.String && group.String() == ""
}

// natsMaySkip reports whether a JetStream consumer wants no acks, or begins at the newest messages after a restart. A
// durable name does not prevent the latter, because a shutdown deletes a consumer that nats.go has created.
func natsMaySkip(sub reflect.Value) bool {
	options, known := jetStreamOptionsOf(sub)
	beginsAtNewest := slices.Contains([]int64{deliverLast, deliverNew, deliverLastPerSubject}, options.deliverPolicy)

	return known && (options.ackPolicy == ackNone || beginsAtNewest && !options.isBound)
}

// amqpRedelivers requires a queue that outlives its consumer.
func amqpRedelivers(sub message.Subscriber) bool {
	config := field(client(sub, "-amqp"), "config")

	return isFalse(field(config, "Consume", "NoRequeueOnNack")) &&
		isFalse(field(config, "Queue", "AutoDelete")) && isFalse(field(config, "Queue", "Exclusive"))
}

// kafkaRedelivers requires a group that begins at the oldest record. Any other group skips a partition's records at a
// restart, as long as it has committed no offset there.
func kafkaRedelivers(sub message.Subscriber) bool {
	config := field(client(sub, "-kafka"), "config")

	return hasText(field(config, "ConsumerGroup")) && beginsAtOldest(config)
}

func beginsAtOldest(kafkaConfig reflect.Value) bool {
	const offsetOldest = -2 // sarama.OffsetOldest

	initial := field(kafkaConfig, "OverwriteSaramaConfig", "Consumer", "Offsets", "Initial")

	return initial.CanInt() && initial.Int() == offsetOldest
}

// natsRedelivers requires an ack for each message, and no limit that the ack deadlines could use up. The consumer must
// begin at the oldest message, because a shutdown deletes a consumer that nats.go has created.
func natsRedelivers(sub message.Subscriber) bool {
	options, known := jetStreamOptionsOf(client(sub, "-nats"))
	acksEach := options.isManual && !options.isOrdered && options.ackPolicy != ackNone && options.ackPolicy != ackAll

	return known && acksEach && options.maxDeliver <= 0 && options.deliverPolicy == deliverAll
}

func redisRedelivers(sub message.Subscriber) bool {
	return hasText(field(client(sub, "-redisstream"), "config", "ConsumerGroup"))
}

func sqlRedelivers(sub message.Subscriber) bool {
	offsets := field(client(sub, "-sql"), "config", "OffsetsAdapter")

	return belongsTo(offsets, "-sql") && !AcksWholeBatches(sub)
}

func isFalse(v reflect.Value) bool { return v.Kind() == reflect.Bool && !v.Bool() }
func isTrue(v reflect.Value) bool  { return v.Kind() == reflect.Bool && v.Bool() }
func hasText(v reflect.Value) bool { return v.Kind() == reflect.String && v.String() != "" }
