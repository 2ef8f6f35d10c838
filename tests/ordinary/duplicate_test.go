package ordinary_test

import (
	"context"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestADuplicate(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, testdb.All, "has no second effect", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db, fixture.Consumer("billing"))
		charge := func(ctx context.Context) error { return s.Write(ctx, "charge") }

		require.OK(t, s.Handle("order-1", charge))
		require.OK(t, s.Handle("order-1", charge))
		db.RequireOnce(t, "charge")
	})
}
