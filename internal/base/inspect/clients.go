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
	// Only a JetStream connection has cfg. Core NATS and the package jetstream have no such options.
	options := exported(field(client(sub, "-nats"), "conn", "cfg", "SubscribeOptions"))
	if options.Kind() != reflect.Slice {
		return false
	}

	functions, known := natsFunctions(options)
	if !known {
		return false
	}

	return len(functions) == 0 || leaveAcksToClient(functions)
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

// leaveAcksToClient applies the functions to a blank set of options, and then decides as nats.go does. Their names would
// not do, because inlining changes the name of a closure.
func leaveAcksToClient(functions []reflect.Value) (acks bool) {
	// In an unknown version, any step may panic. The answer is then "no".
	defer func() { _ = recover() }()

	const (
		ackNone = 0  // nats.AckNonePolicy
		notSet  = 99 // the policy with which nats.go begins
	)

	set := reflect.New(functions[0].Type().In(0).Elem())
	config := exported(rawField(set, "cfg"))
	config.Set(reflect.New(config.Type().Elem()))

	policy := field(config, "AckPolicy")
	policy.SetInt(notSet)

	for _, function := range functions {
		function.Call([]reflect.Value{set})
	}

	return !field(set, "mack").Bool() && !field(set, "ordered").Bool() && policy.Int() != ackNone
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
