package chain

import (
	"runtime"
	"testing"
)

func TestIdentifyDependsOnFoldersAndExportedNames(t *testing.T) {
	t.Parallel()

	const (
		folder = "/go/pkg/mod/github.com/!three!dots!labs/watermill@v1.9.0"
		file   = folder + "/message/router/middleware/renamed.go"
		pkg    = "github.com/ThreeDotsLabs/watermill/message/router/middleware."
	)

	for _, c := range []struct {
		file, function string
		want           Parts
	}{
		{file, pkg + "Retry.Middleware.func1.2", Retry},
		{file, pkg + "(*Retry).attempt", Retry},
		{file, pkg + "Retry.Middleware-fm.Retry.Middleware.func1", Retry},
		{file, "main.setUp.Retry.Middleware.func3", Retry},
		{file, "main.retry.Timeout.func2.1", Timeout},
		{file, pkg + "poisonQueue.renamed", PoisonQueue},
		{file, pkg + "(*Deduplicator).Middleware.func1", Deduplicator},
		{file, pkg + "Hedge.Middleware.func1", Unknown},
		{"/src/shop/middleware/retry.go", "shop/middleware.Retry.Middleware.func1", 0},
		{folder + "/components/requestreply/renamed.go", "main.setUp.NewCommandHandlerWithResult[...].func1", RequestHandler},
		{folder + "/components/requestreply/command_bus.go", "main.order.SendWithReply[...]", 0},
		{"/go/src/database/sql/sql.go", "database/sql.(*DB).ExecContext", PoolWrite},
	} {
		if got := identify(runtime.Frame{File: c.file, Function: c.function}); got != c.want {
			t.Errorf("%s: got %b, want %b", c.function, got, c.want)
		}
	}
}
