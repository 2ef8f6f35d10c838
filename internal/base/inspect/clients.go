package inspect

import (
	"io"
	"reflect"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
)

const watermill = "github.com/ThreeDotsLabs/watermill"

// SkipsConfirmations reports whether pub is watermill-amqp's publisher without Publish.ConfirmDelivery.
func SkipsConfirmations(pub message.Publisher) bool {
	confirms := field(client(pub, "-amqp"), "config", "Publish", "ConfirmDelivery")

	return confirms.Kind() == reflect.Bool && !confirms.Bool()
}

// AcksWholeBatches reports whether sub is watermill-sql's subscriber on a queue, and fetches several rows at once. A
// queue's offsets adapter acks all fetched rows, even those behind a message that has met the ack deadline or Close.
func AcksWholeBatches(sub message.Subscriber) bool {
	config := field(client(sub, "-sql"), "config")
	offsets := field(config, "OffsetsAdapter")
	size := field(config, "SchemaAdapter", "SubscribeBatchSize")

	isQueue := belongsTo(offsets, "-sql") && strings.HasSuffix(offsets.Type().Name(), "QueueOffsetsAdapter")

	return isQueue && size.CanInt() && size.Int() != 1 // 0 means 100
}

// AcksByItself reports whether sub is watermill-nats's subscriber on JetStream, and lets nats.go ack each message when
// the subscriber stops waiting for it.
func AcksByItself(sub message.Subscriber) bool {
	options, known := jetStreamOptionsOf(sub)

	return known && !options.isManual && !options.isOrdered && options.ackPolicy != ackNone
}

// Redelivers reports whether sub is one of Watermill's subscribers, with settings under which a message that it has
// cancelled comes again unless it is acked: after an ack deadline, and also after a restart.
func Redelivers(sub message.Subscriber) bool {
	return amqpRedelivers(sub) || kafkaRedelivers(sub) || natsRedelivers(sub) || redisRedelivers(sub) ||
		sqlRedelivers(sub)
}

// LimitsDeliveries reports whether sub is watermill-nats's subscriber with MaxDeliver.
func LimitsDeliveries(sub message.Subscriber) bool {
	options, known := jetStreamOptionsOf(sub)

	return known && options.maxDeliver > 0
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
	const offsetOldest = -2 // sarama.OffsetOldest

	config := field(client(sub, "-kafka"), "config")
	initial := field(config, "OverwriteSaramaConfig", "Consumer", "Offsets", "Initial")

	return hasText(field(config, "ConsumerGroup")) && initial.CanInt() && initial.Int() == offsetOldest
}

// natsRedelivers requires an ack for each message, and no limit that the ack deadlines could use up. The consumer must
// begin at the oldest message, because a shutdown deletes a consumer that nats.go has created.
func natsRedelivers(sub message.Subscriber) bool {
	options, known := jetStreamOptionsOf(sub)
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
func hasText(v reflect.Value) bool { return v.Kind() == reflect.String && v.String() != "" }

// The policies of nats.go.
const (
	ackNone    = 0
	ackAll     = 1
	ackNotSet  = 99
	deliverAll = 0
)

// jetStreamOptions are the settings that result from a subscriber's SubscribeOptions.
type jetStreamOptions struct {
	isManual, isOrdered                  bool
	ackPolicy, deliverPolicy, maxDeliver int64
}

// jetStreamOptionsOf returns the options of watermill-nats's subscriber on JetStream.
func jetStreamOptionsOf(sub message.Subscriber) (_ jetStreamOptions, known bool) {
	// Only a JetStream connection has cfg. Core NATS and the package jetstream have no such options.
	options := exported(field(client(sub, "-nats"), "conn", "cfg", "SubscribeOptions"))
	if options.Kind() != reflect.Slice {
		return jetStreamOptions{}, false
	}

	functions, known := natsFunctions(options)
	if !known || len(functions) == 0 {
		return jetStreamOptions{ackPolicy: ackNotSet}, known
	}

	return applyNATSFunctions(functions)
}

// natsFunctions returns the SubOpts that are functions. The others are values such as AckWait, which do not decide who
// acks. known is false if an option has a foreign type, which may wrap ManualAck.
func natsFunctions(options reflect.Value) (functions []reflect.Value, known bool) {
	for _, option := range options.Seq2() {
		switch option = field(option); {
		case !option.IsValid(): // nats.go skips nil
		case option.Type().PkgPath() != "github.com/nats-io/nats.go":
			return nil, false
		case option.Kind() == reflect.Func:
			functions = append(functions, option)
		}
	}

	return functions, true
}

// applyNATSFunctions applies the functions to a blank set of options, as nats.go does. Their names would not do, because
// inlining changes the name of a closure.
func applyNATSFunctions(functions []reflect.Value) (_ jetStreamOptions, known bool) {
	// In an unknown version, any step may panic. The options are then unknown.
	defer func() { _ = recover() }()

	set := reflect.New(functions[0].Type().In(0).Elem())
	config := exported(rawField(set, "cfg"))
	config.Set(reflect.New(config.Type().Elem()))

	policy := field(config, "AckPolicy")
	policy.SetInt(ackNotSet)

	for _, function := range functions {
		function.Call([]reflect.Value{set})
	}

	return jetStreamOptions{
		isManual:      field(set, "mack").Bool(),
		isOrdered:     field(set, "ordered").Bool(),
		ackPolicy:     policy.Int(),
		deliverPolicy: field(config, "DeliverPolicy").Int(),
		maxDeliver:    field(config, "MaxDeliver").Int(),
	}, true
}

// client returns the struct of c if c comes from one of Watermill's modules, such as "-sql". It looks only through the
// decorators of Watermill itself, because another wrapper may change when messages are acked or sent.
func client(c io.Closer, module string) reflect.Value {
	v := field(reflect.ValueOf(c))

	for belongsTo(v, "/message") || belongsTo(v, "/components/") {
		v = decorated(v)
	}

	if !belongsTo(v, module) {
		return reflect.Value{}
	}

	return v
}

// decorated returns the subscriber or the publisher in a decorator.
func decorated(decorator reflect.Value) reflect.Value {
	for i := range decorator.NumField() {
		switch inner := decorator.Field(i); inner.Type() {
		case reflect.TypeFor[message.Subscriber](), reflect.TypeFor[message.Publisher]():
			return field(inner)
		}
	}

	return reflect.Value{}
}

func belongsTo(v reflect.Value, path string) bool {
	return v.Kind() == reflect.Struct && strings.HasPrefix(v.Type().PkgPath(), watermill+path)
}
