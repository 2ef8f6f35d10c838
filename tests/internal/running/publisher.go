package running

import (
	"slices"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
)

// PublisherFunc is a publisher that needs no Close. The inbox cannot see a publisher that the function calls.
type PublisherFunc func(topic string, messages ...*message.Message) error

// Publish calls f.
func (f PublisherFunc) Publish(topic string, messages ...*message.Message) error {
	return f(topic, messages...)
}

// Close does nothing.
func (PublisherFunc) Close() error { return nil }

// Failing returns a publisher that always returns err. With nil, it drops its messages.
func Failing(err error) PublisherFunc {
	return func(string, ...*message.Message) error { return err }
}

// Recorder is a publisher that keeps the messages of its successful calls. Its zero value accepts every call. It is safe
// for concurrent use.
type Recorder struct {
	// Before gets each call that FailWith and FailNext have let pass, and may fail or delay it. Set it before the first call.
	Before PublisherFunc

	mu       sync.Mutex
	calls    int
	err      error
	failures int // how many further calls return err; negative for all
	topics   []string
	messages []*message.Message
}

// FailWith makes all further calls return err. With nil, they succeed again.
func (r *Recorder) FailWith(err error) { r.FailNext(-1, err) }

// FailNext makes the next n calls return err.
func (r *Recorder) FailNext(n int, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.failures, r.err = n, err
}

// Publish keeps the messages, unless the call fails.
func (r *Recorder) Publish(topic string, messages ...*message.Message) error {
	err := r.countCall()
	if err == nil && r.Before != nil {
		err = r.Before(topic, messages...)
	}

	if err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	r.messages = append(r.messages, messages...)
	r.topics = append(r.topics, slices.Repeat([]string{topic}, len(messages))...)

	return nil
}

func (r *Recorder) countCall() error {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.calls++

	if r.failures == 0 {
		return nil
	}

	r.failures--

	return r.err
}

// Close does nothing.
func (*Recorder) Close() error { return nil }

// Calls returns how often Publish has been called, with or without success.
func (r *Recorder) Calls() int {
	r.mu.Lock()
	defer r.mu.Unlock()

	return r.calls
}

// Messages returns the published messages in order.
func (r *Recorder) Messages() []*message.Message {
	r.mu.Lock()
	defer r.mu.Unlock()

	return slices.Clone(r.messages)
}

// UUIDs returns the UUID of each published message.
func (r *Recorder) UUIDs() []string { return UUIDs(r.Messages()) }

// Topics returns the topic of each published message.
func (r *Recorder) Topics() []string {
	r.mu.Lock()
	defer r.mu.Unlock()

	return slices.Clone(r.topics)
}

// On returns the messages that were published to a topic.
func (r *Recorder) On(topic string) (messages []*message.Message) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for i, msg := range r.messages {
		if r.topics[i] == topic {
			messages = append(messages, msg)
		}
	}

	return messages
}
