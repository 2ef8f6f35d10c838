package console_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestALockedTableIsNotCalledLarge(t *testing.T) {
	t.Parallel()

	for _, path := range []string{"/event?id=e1", "/unpublished"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()

			db := testdb.Open(t, testdb.PGX)
			s := newSite(t, db)

			locking, err := db.BeginTx(t.Context(), nil)
			require.OK(t, err)

			defer func() { require.OK(t, locking.Rollback()) }()

			_, err = locking.ExecContext(t.Context(), `LOCK TABLE `+db.Table("inbox")+`, `+db.Table("inbox_outputs"))
			require.OK(t, err)

			ctx := timing.WithPatience(t.Context(), 4*time.Second) // longer than a scan may take
			response := httptest.NewRecorder()
			s.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil))

			if page := response.Body.String(); !strings.Contains(page, "A table may be locked") {
				t.Errorf("the page blames another cause:\n%s", page)
			}
		})
	}
}
