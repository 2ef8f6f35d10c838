package publish_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// broker records each call as the topic and the UUIDs.
type broker struct {
	calls []string
	fail  func()
}

func (b *broker) Publish(topic string, messages ...*message.Message) error {
	if b.fail != nil {
		b.fail()
	}

	for _, msg := range messages {
		topic += " " + msg.UUID
	}

	b.calls = append(b.calls, topic)

	return nil
}

func (*broker) Close() error { return nil }

type keeper struct{ kept []wire.Publication }

func (k *keeper) Keep(p wire.Publication) (bool, error) {
	k.kept = append(k.kept, p)

	return true, nil
}

// keepUpperCase returns publishers that give k the messages whose UUID is in upper case.
func keepUpperCase(k *keeper) *publish.Publishers {
	return publish.New(publish.Host{
		Detach: context.WithoutCancel, Closing: func() {},
		Check: func(publish.Keeper, message.Publisher, string, []*message.Message) error { return nil },
		Route: func(msg *message.Message, _ bool) (publish.Keeper, error) {
			if msg.UUID == strings.ToUpper(msg.UUID) {
				return k, nil
			}

			return nil, nil
		},
	})
}

func add(t *testing.T, ps *publish.Publishers, name string, b *broker) *publish.Publisher {
	t.Helper()

	p, err := ps.Add(name, b)
	if err != nil {
		t.Fatal(err)
	}

	return p
}

func messages(uuids ...string) (all []*message.Message) {
	for _, uuid := range uuids {
		all = append(all, message.NewMessage(uuid, []byte(uuid)))
	}

	return all
}

func publishAll(ctx context.Context, ps *publish.Publishers, kept []wire.Publication) (left []wire.Publication, err error) {
	failed := make(publish.Failures)

	for _, p := range kept {
		staying, failure := ps.PublishKept(ctx, identity.Event{}, p, 0, failed, nil)
		if err = errors.Join(err, failure); staying != nil {
			left = append(left, *staying)
		}
	}

	return left, err
}

func TestEachMessageOfACallFollowsItsOwnContext(t *testing.T) {
	t.Parallel()

	k, b := &keeper{}, &broker{}
	ps := keepUpperCase(k)

	err := add(t, ps, "events", b).Publish("paid", messages("A", "B", "c", "d", "E")...)
	if err != nil {
		t.Fatal(err)
	}

	if left, err := publishAll(t.Context(), ps, k.kept); err != nil || len(left) > 0 {
		t.Fatalf("%d publications are left: %v", len(left), err)
	}

	if want := []string{"paid c d", "paid A B", "paid E"}; !slices.Equal(b.calls, want) {
		t.Errorf("the broker got %q, want %q", b.calls, want)
	}
}

func TestAKeptMessageIsACopy(t *testing.T) {
	t.Parallel()

	k, msg := &keeper{}, message.NewMessage("A", []byte("x"))
	msg.SetContext(publish.WithDecorator(t.Context(), func(kept *message.Message) { kept.Metadata.Set("trace", "1") }))

	if err := add(t, keepUpperCase(k), "events", &broker{}).Publish("paid", msg); err != nil {
		t.Fatal(err)
	}

	msg.Payload[0], msg.Metadata["later"] = 'y', "1"

	if kept := k.kept[0].Messages[0]; string(kept.Payload) != "x" || len(kept.Metadata) != 1 || kept.Metadata["trace"] != "1" || len(msg.Metadata) != 1 {
		t.Errorf("kept %q with %v; the original has %v", kept.Payload, kept.Metadata, msg.Metadata)
	}
}

func TestAFailureHoldsBackOnlyItsDestination(t *testing.T) {
	t.Parallel()

	for publisher, cause := range map[string]string{"unknown": "no publisher of that name", "panicking": "panic: broken"} {
		ps, b := keepUpperCase(nil), &broker{}
		add(t, ps, "events", b)
		add(t, ps, "panicking", &broker{fail: func() { panic("broken") }})

		left, err := publishAll(t.Context(), ps, []wire.Publication{
			{Publisher: "events", Topic: "first", Messages: messages("A")},
			{Publisher: publisher, Topic: "second", Messages: messages("B")},
			{Publisher: "events", Topic: "third", Messages: messages("C")},
			{Publisher: publisher, Topic: "second", Messages: messages("D")},
		})
		if !errors.Is(err, publish.ErrUnpublished) || strings.Count(err.Error(), cause) != 1 || !slices.Equal(b.calls, []string{"first A", "third C"}) {
			t.Errorf("%s: published %q: %v", publisher, b.calls, err)
		}

		if len(left) != 2 || left[0].Messages[0].UUID != "B" || left[1].Messages[0].UUID != "D" {
			t.Errorf("%s: left %v, want B and D", publisher, left)
		}
	}
}

func TestBadArgumentsAreErrors(t *testing.T) {
	t.Parallel()

	ps := keepUpperCase(nil)
	first := add(t, ps, "events", &broker{})

	for _, name := range []string{"", "a\x00b", strings.Repeat("n", 256), "events"} {
		if _, err := ps.Add(name, &broker{}); err == nil {
			t.Errorf("the name %q was accepted", name)
		}
	}

	if _, err := ps.Add("commands", nil); err == nil {
		t.Error("a nil publisher was accepted")
	}

	if err := first.Publish("paid", nil); err == nil {
		t.Error("a nil message was accepted")
	}

	if err := first.Close(); err != nil {
		t.Fatal(err)
	}

	add(t, ps, "events", &broker{}) // the name is free again
}
