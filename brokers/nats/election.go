package nats

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
	"github.com/watermill-inbox/inbox/brokers/internal/wait"
)

const (
	// electionTimeout is how long Subscribe keeps trying while JetStream is unavailable. An election takes up to 10 s,
	// and the client needs up to 20 s to leave a frozen node.
	electionTimeout = time.Minute
	// electionPause is the pause between two attempts.
	electionPause = 500 * time.Millisecond
)

// unavailableCodes are the server's answers while a cluster, a stream or a consumer has no leader.
var unavailableCodes = []nats.ErrorCode{
	10004, // JSClusterIncompleteErr
	10008, // JSClusterNotAvailErr
	10009, // JSClusterNotLeaderErr
	10118, // JSStreamOfflineErr
	10119, // JSConsumerOfflineErr
}

// retryWhileUnavailable repeats attempt while JetStream is unavailable or a preset's consumer is being replaced, until
// ctx ends or electionTimeout has passed.
func (s *Subscriber) retryWhileUnavailable(ctx context.Context, topic string, attempt func() error) error {
	deadline := time.Now().Add(electionTimeout)

	for first := true; ; first = false {
		err := attempt()

		// The client reports every refused lookup of a stream as ErrNoMatchingStream. Another request shows the reason.
		if errors.Is(err, nats.ErrNoMatchingStream) {
			_, cause := s.js.AccountInfo()
			if isUnavailable(withRefusal(s.conn, cause)) {
				err = cause
			} else { // the election may have ended since the attempt
				err = attempt()
			}
		}

		// During a takeover (see takeover.go), a preset's consumer is missing until its successor exists.
		beingReplaced := s.isPreset() && errors.Is(err, nats.ErrConsumerNotFound)

		switch {
		case !isUnavailable(err) && !beingReplaced:
			return err
		case time.Now().After(deadline):
			return fmt.Errorf("JetStream was unavailable for %s: %w", electionTimeout, err)
		case first:
			preset.Notice(s.logger, "JetStream is unavailable, so the subscriber keeps trying to subscribe",
				watermill.LogFields{"topic": topic, "err": err.Error()})
		}

		if !wait.Sleep(ctx, electionPause) {
			return fmt.Errorf("%w while JetStream was unavailable: %w", ctx.Err(), err)
		}
	}
}

// isUnavailable reports whether a request has failed for lack of a leader or a connection. Servers leave a request
// unanswered until they notice that the leader is gone.
func isUnavailable(err error) bool {
	if refusal, ok := errors.AsType[*nats.APIError](err); ok {
		return slices.Contains(unavailableCodes, refusal.ErrorCode)
	}

	return isTimeout(err) && !errors.Is(err, nats.ErrPermissionViolation)
}
