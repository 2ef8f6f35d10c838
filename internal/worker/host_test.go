package worker

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
)

func TestSettings_with_inlined_copies_of_a_closure_are_the_same(t *testing.T) {
	t.Parallel()

	first := Settings{OrderingKey: byHeader("customer")}

	if !first.same(Settings{OrderingKey: byHeader("customer")}) {
		t.Error("equal ordering keys differ")
	}

	if first.same(Settings{}) || first.same(Settings{OrderingKey: func(*message.Message) string { return "" }}) {
		t.Error("different ordering keys are the same")
	}
}

func byHeader(name string) func(*message.Message) string {
	return func(msg *message.Message) string { return msg.Metadata.Get(name) }
}
