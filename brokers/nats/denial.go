package nats

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

// The server does not answer a request that the user's permissions deny, so the request only times out. The server
// reports the denial separately, and the client keeps it as the connection's last error. That error names the subject
// only in its text.

const (
	// denialPause is the time after which a subscription repeats an optional request that has failed.
	denialPause = 10 * time.Second
	// denialPatience limits the wait for the answer, because the watcher's other checks pause meanwhile.
	denialPatience = time.Second
)

// denialOf returns the server's last error if it denies access to a subject that ends in suffix, and otherwise nil.
func denialOf(conn *nats.Conn, suffix string) error {
	last := conn.LastError()
	if errors.Is(last, nats.ErrPermissionViolation) && strings.Contains(last.Error(), suffix+`"`) {
		return last
	}

	return nil
}

// withRefusal adds the server's last permission error to a timeout. It returns any other err, including nil, unchanged.
func withRefusal(conn *nats.Conn, err error) error {
	last := conn.LastError()
	denied := errors.Is(last, nats.ErrPermissionViolation) && !isHarmlessDenial(last)

	if isTimeout(err) && denied && !errors.Is(err, last) {
		return fmt.Errorf("%w: %w", err, last)
	}

	return err
}

// isHarmlessDenial reports whether a denial concerns an optional permission. Without such a permission, a [bookmark]
// only stays longer.
func isHarmlessDenial(denial error) bool {
	return strings.Contains(denial.Error(), presenceSuffix) ||
		strings.Contains(denial.Error(), `"$JS.API.CONSUMER.DELETE.`)
}

func isTimeout(err error) bool {
	return errors.Is(err, nats.ErrTimeout) || errors.Is(err, context.DeadlineExceeded)
}
