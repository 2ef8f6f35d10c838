package roles_test

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestPurgingKeysWithoutATime(t *testing.T) {
	t.Parallel()

	scripts := scriptsIn(t, securityPage)
	grants, policies := scripts[0]+scripts[1], scripts[2]

	for sentence, c := range map[string]struct {
		option inbox.Option
		script string
	}{
		"needs only the documented grants and policies": {inbox.WithRowLevelSecurity(), policies},
		"needs only to read the partitions": {inbox.WithPartitioning(24 * time.Hour), `DO $$ BEGIN
			EXECUTE format('GRANT SELECT ON ALL TABLES IN SCHEMA %I TO shop_service', current_schema()); END $$`},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.PGX}, sentence, func(t *testing.T, owner *testdb.DB) {
			owner.New(t, c.option)
			owner.Exec(t, "INSERT INTO "+owner.Table("inbox")+` (key, processed_at, consumer, source, event_id, event_type)
				VALUES (repeat('8', 32)::uuid, now() - interval '2 hours', '', '', '', '')`)

			service, _ := newRole(t, owner, grants+c.script)

			purged, err := service.NewUnmigrated(t).Purge(t.Context(), time.Hour)
			require.OK(t, err)
			require.Equal(t, "purged", purged, 1)
		})
	}
}
