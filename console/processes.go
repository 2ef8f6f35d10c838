package console

import (
	"context"
	"net/http"
)

func (c *console) processes(ctx context.Context, _ *http.Request) (any, error) {
	return c.ib.Processes(ctx)
}
