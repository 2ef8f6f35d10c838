// Package brokerdata stores the values that a broker's subscriber puts into a message's context, such as Kafka's
// partition, so that every attempt at a stored message has them. A context cannot list its values, so each broker's
// module registers its keys.
//
// Registration happens only during package initialization, so the package needs no lock.
package brokerdata

import (
	"context"
	"encoding/json"
	"slices"
)

type field struct {
	name   string
	key    any
	decode func(encoded json.RawMessage) (any, error)
}

var fields []field

// Register makes the value of a context key part of stored messages. T must survive a round trip through JSON. The
// value is stored under name, so name must never change. Call Register only from an init function.
func Register[T any](name string, key any) {
	fields = append(fields, field{name: name, key: key, decode: func(encoded json.RawMessage) (any, error) {
		var value T

		err := json.Unmarshal(encoded, &value)

		return value, err
	}})
}

// IsRegistered reports whether the value of a context key is stored.
func IsRegistered(key any) bool {
	return slices.ContainsFunc(fields, func(f field) bool { return f.key == key })
}

// Encode returns the registered values of a context, or nil if it has none.
func Encode(ctx context.Context) []byte {
	values := make(map[string]json.RawMessage)

	for _, f := range fields {
		if value := ctx.Value(f.key); value != nil {
			// Leave out a value that cannot be encoded, such as a producer's timestamp after the year 9999.
			if encoded, err := json.Marshal(value); err == nil {
				values[f.name] = encoded
			}
		}
	}

	if len(values) == 0 {
		return nil
	}

	encoded, _ := json.Marshal(values) // cannot fail on valid JSON

	return encoded
}

// Restore returns ctx with the values that [Encode] has found. It leaves out values that are damaged or not registered
// in this process, which must not keep a message from being handled.
func Restore(ctx context.Context, encoded []byte) context.Context {
	var values map[string]json.RawMessage
	if len(encoded) == 0 || json.Unmarshal(encoded, &values) != nil {
		return ctx
	}

	for _, f := range fields {
		if value, err := f.decode(values[f.name]); err == nil {
			ctx = context.WithValue(ctx, f.key, value)
		}
	}

	return ctx
}
