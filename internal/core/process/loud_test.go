package process

import (
	"context"
	"errors"
	"io"
	"os"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/msgstate"
)

func TestKeepLoudHidesOnlyTheCancellation(t *testing.T) {
	t.Parallel()

	quiet := errors.Join(&os.PathError{Op: "read", Err: io.EOF}, context.Canceled)
	loud := (&Call{Context: t.Context()}).keepLoud(quiet)

	if errors.Is(loud, context.Canceled) {
		t.Errorf("%v is a cancellation", loud)
	}

	if !errors.Is(loud, io.EOF) || !errors.As(loud, new(*os.PathError)) || loud.Error() != quiet.Error() {
		t.Errorf("%v has lost a part of %v", loud, quiet)
	}
}

func TestKeepLoudLeavesALiveMessageOfAStoppedHandlerQuiet(t *testing.T) {
	t.Parallel()

	subscription, stop := context.WithCancel(t.Context())
	stop()

	msg := message.NewMessage("e1", nil)
	msgstate.MarkReceived(subscription, msg)

	if err := (&Call{Context: msg.Context()}).keepLoud(context.Canceled); !errors.Is(err, context.Canceled) {
		t.Errorf("%v is no cancellation", err)
	}
}
