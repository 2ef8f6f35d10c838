package pages_test

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestALockedTableIsNotCalledLarge(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	for _, path := range []string{"/event?id=e1", "/unpublished"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()

			db := testdb.Open(t, testdb.PGX)
			s := newSite(t, db)

			db.Hold(t, `LOCK TABLE `+db.Table("inbox")+`, `+db.Table("inbox_outputs"))

			ctx := timing.WithPatience(t.Context(), 4*time.Second) // longer than a scan may take
			response := httptest.NewRecorder()
			s.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil))
			require.Contains(t, response.Body.String(), "A table may be locked")
		})
	}
}
