package inbox

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Plugin stands in for the `go ib.Run(ctx)` of earlier READMEs: the router does not wait for Run, and tells the inbox nothing.
func (ib *Inbox) Plugin(r *message.Router) error {
	ctx, cancel := context.WithCancel(context.Background())

	go ib.Run(ctx)
	go func() {
		defer cancel()

		for !r.IsClosed() {
			time.Sleep(50 * time.Millisecond)
		}
	}()

	return nil
}
