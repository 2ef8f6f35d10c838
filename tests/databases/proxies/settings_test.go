//go:build linux && !sharedservers

package proxies_test

import (
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// PgBouncer applies the DSN's time zone with SET, so the setting looks like the choice of one session.
func TestATimeZoneInPgBouncersDSNIsEven(t *testing.T) {
	t.Parallel()

	for _, way := range unprepared {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()

			db := openThrough(t, startProxy(t), way.engine, way.settings+"&timezone=Asia/Tokyo")
			s := fixture.New(t, db, inbox.WithoutPreparedStatements())

			require.OK(t, s.Inbox.Plugin(running.NewRouter(t)))
			require.Equal(t, "the time zone", db.Lines(t, "SHOW timezone"), []string{"Asia/Tokyo"})
			s.Log.RequireWarnings(t)
		})
	}
}
