package inspect

import (
	"context"
	"io"
	"reflect"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
)

const (
	watermill = "github.com/ThreeDotsLabs/watermill"
	inbox     = "github.com/watermill-inbox/inbox"
)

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

// subscribing is a subscriber as a wrapper may declare it, without Close.
type subscribing interface {
	Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error)
}

// publishing is the same for a publisher.
type publishing interface {
	Publish(topic string, messages ...*message.Message) error
}

// innermost returns the struct behind all wrappers that have exactly one client with the methods of Role. It stops at
// one of Watermill's Pub/Subs, and at the inbox's own clients.
func innermost[Role any](c Role) reflect.Value {
	const maxWrappers = 8 // a wrapper may refer to itself

	role, v := reflect.TypeFor[Role](), field(reflect.ValueOf(c))

	for range maxWrappers {
		if v.Kind() != reflect.Struct || belongsTo(v, "-") || belongsTo(v, "/pubsub/") || isOfInbox(v) {
			break
		}

		var clients []reflect.Value

		for i := range v.NumField() {
			declared := v.Field(i).Type()

			isClient := declared.Implements(role) || reflect.PointerTo(declared).Implements(role)
			if isClient && field(v.Field(i)).IsValid() {
				clients = append(clients, field(v.Field(i)))
			}
		}

		if len(clients) != 1 {
			break
		}

		v = clients[0]
	}

	return v
}

func belongsTo(v reflect.Value, path string) bool {
	return v.Kind() == reflect.Struct && strings.HasPrefix(v.Type().PkgPath(), watermill+path)
}

func isOfInbox(v reflect.Value) bool {
	path := v.Type().PkgPath()

	return strings.HasPrefix(path, inbox+"/internal/") || strings.HasPrefix(path, inbox+"/brokers/")
}
