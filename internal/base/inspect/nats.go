package inspect

import "reflect"

// The policies of nats.go.
const (
	ackNone   = 0
	ackAll    = 1
	ackNotSet = 99

	deliverAll            = 0
	deliverLast           = 1
	deliverNew            = 2
	deliverLastPerSubject = 5
)

// jetStreamOptions are the settings that result from a subscriber's SubscribeOptions.
type jetStreamOptions struct {
	isManual, isOrdered, isBound         bool
	ackPolicy, deliverPolicy, maxDeliver int64
}

// jetStreamOptionsOf returns the options of watermill-nats's subscriber on JetStream.
func jetStreamOptionsOf(sub reflect.Value) (_ jetStreamOptions, known bool) {
	// Only a JetStream connection has cfg. Core NATS and the package jetstream have no such options.
	options := exported(field(sub, "conn", "cfg", "SubscribeOptions"))
	if !belongsTo(sub, "-nats") || options.Kind() != reflect.Slice {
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
		isBound:       isTrue(field(set, "bound")),
		ackPolicy:     policy.Int(),
		deliverPolicy: field(config, "DeliverPolicy").Int(),
		maxDeliver:    field(config, "MaxDeliver").Int(),
	}, true
}
