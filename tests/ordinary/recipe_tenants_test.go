package ordinary_test

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
)

func runTenants(ctx context.Context, router *message.Router, inboxes map[string]*inbox.Inbox) error {
	router.AddMiddleware(inbox.Pick(func(msg *message.Message) (*inbox.Inbox, error) {
		ib, ok := inboxes[msg.Metadata["tenant"]]
		if !ok {
			return nil, errors.New("no such tenant")
		}

		return ib, nil
	}), middleware.Timeout(30*time.Second))

	var upkeep sync.WaitGroup
	defer upkeep.Wait()

	background, stop := context.WithCancel(context.WithoutCancel(ctx)) // ends after the router
	defer stop()

	for _, ib := range inboxes {
		upkeep.Go(func() { _ = ib.Run(background) }) // Run logs its error
	}

	return router.Run(ctx)
}
