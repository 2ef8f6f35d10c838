package kafka

import (
	"io"
	"testing"
	"time"

	"github.com/IBM/sarama"
)

func TestEachKindOfErrorIsLoggedOnceAMinute(t *testing.T) {
	t.Parallel()

	var kinds errorKinds

	start := time.Now()

	for i, step := range []struct {
		err   error
		after time.Duration
		want  bool
	}{
		{io.EOF, 0, true},
		{sarama.ErrOutOfBrokers, time.Second, false},
		{&sarama.ConsumerError{Partition: 0, Err: sarama.ErrTopicAuthorizationFailed}, time.Second, true},
		{&sarama.ConsumerError{Partition: 1, Err: sarama.ErrTopicAuthorizationFailed}, time.Minute, false},
		{io.EOF, time.Minute, true},
		{io.EOF, time.Minute + time.Second, false},
	} {
		if got := kinds.due(step.err, start.Add(step.after)); got != step.want {
			t.Errorf("step %d: got %t, want %t", i, got, step.want)
		}
	}
}
