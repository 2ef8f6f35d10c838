package ordinary_test

import (
	"cmp"
	"context"
	"fmt"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestShop(t *testing.T) {
	t.Parallel()

	compare(t, comparison{
		name: "books, calls and publishes beside web requests, and poisons an invalid event", engines: testdb.All,
		run: func(t *testing.T, s *service) {
			in := s.start(t, func(ctx context.Context, in *instance, event int) error {
				if event == 1 {
					return errStorage
				}

				s.call(0)

				return cmp.Or(countUp(ctx, in.repo, event), in.publish(ctx, fmt.Sprint("invoice-", event)))
			})

			in.deliver(t, 3, 1)
			s.request(t.Context(), func(ctx context.Context) error {
				return cmp.Or(countUp(ctx, in.repo, 0), in.publish(ctx, "correction"))
			})
			s.request(t.Context(), func(context.Context) error { return errStorage })
		},
		rows: balance,
		want: outcome{
			Rows: []string{"103"}, Messages: []string{"invoice-0", "invoice-2", "correction"}, Poisoned: []string{"1"}, Calls: 2,
			FailedRequests: []string{errStorage.Error()},
		},
	})
}
