package roles_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/poisontopic"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestPoisonCopiesNeedOnlyTheRightsFromTheDocumentation(t *testing.T) {
	t.Parallel()

	owner := testdb.OpenWithEffects(t, testdb.PGX)
	scripts := scriptsIn(t, securityPage)
	service, grant := newRole(t, owner, scripts[0])
	service.SetTiming(t, func(d *timing.Durations) { d.Resend = 100 * time.Millisecond })

	log := fixture.NewLog()
	ib := service.New(t, inbox.WithLogger(log))
	broker, poison := poisontopic.StartDeclining(t, ib)

	broker.DeliverIDs(t, "direct")
	testdb.AwaitDead(t, ib, 1)
	require.Eventually(t, "the copy is deleted", func() bool { return owner.Count(t, "inbox_outputs") == 0 })

	poison.Down.Store(true)
	broker.DeliverIDs(t, "resent")
	poisontopic.AwaitUnpublished(t, owner, 1)

	for _, line := range log.Errors() {
		require.Lacks(t, fmt.Sprint(line.Err), "permission denied")
	}

	poison.Down.Store(false)
	grant(scripts[1])
	fixture.StartUpkeep(t, ib)
	require.Eventually(t, "the copy's record is deleted", func() bool {
		return len(testdb.Entries(t, ib, inbox.Filter{EventID: "poison copy of resent"})) == 0
	})
	require.Equal(t, "copies", poison.Sent(), []string{"direct", "resent"})
}
