package bridge

import (
	"context"

	"github.com/watermill-inbox/inbox/internal/ops/operator"
	"github.com/watermill-inbox/inbox/internal/ops/registry"
)

// KeeperForEver returns a consumer that keeps its records for ever, or "". inbox must be an *inbox.Inbox.
func KeeperForEver(ctx context.Context, inbox any) (consumer string, err error) {
	return registry.New(operator.OfInbox(inbox).DB(), registry.Settings{}).KeeperForEver(ctx)
}
