package console

import (
	"context"
	"net/http"
)

// processes reads the page that lists the processes with their heartbeats.
func (c *console) processes(ctx context.Context, _ *http.Request) (any, error) {
	return c.ib.Processes(ctx)
}
