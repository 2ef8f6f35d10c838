//go:build linux && !sharedservers

package outages_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestNothingIsAckedBeforeTheSynchronousStandbyHasIt(t *testing.T) {
	t.Parallel()

	primary := servers.StartPrivate(t, servers.NewPostgres(t.TempDir(), servers.Synchronous()...))

	standby, err := primary.StartStandby(t.Context(), t.TempDir())
	t.Cleanup(func() { require.OK(t, standby.Kill()) })
	require.OK(t, err)

	var (
		admin     = testdb.Reopen(t, testdb.PQ, primary.Addr(), "public")
		consumers []*replicatedConsumer
		sending   sync.WaitGroup
	)

	admin.SetMaxIdleConns(0)

	// Each mode has two processes. The second process only receives duplicates, and knows nothing of the first's commits.
	for _, driver := range drivers {
		for _, mode := range []string{"timeout", "cancelled", "batched", "stored"} {
			schema := driver.Name + "_" + mode
			admin.Exec(t, "CREATE SCHEMA "+schema)
			testdb.Reopen(t, driver, primary.Addr(), schema).EffectsTable(t)

			for process := range 2 {
				c := &replicatedConsumer{name: fmt.Sprint(schema, process)}
				c.db = testdb.Reopen(t, driver, primary.Addr()+"&application_name="+c.name, schema)
				c.start(t, mode)
				consumers = append(consumers, c)
			}
		}
	}

	t.Cleanup(func() { _ = primary.Kill() }) // before the pools close, which would wait for stuck commits after a failure
	require.OK(t, standby.Stop(t.Context()))

	const stuck = " FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = $1"

	sendUntilStuck := func(c *replicatedConsumer) {
		sending.Go(func() {
			c.send("e1")
			c.acked.Add(1)
		})
		require.Eventually(t, c.name+" waits for the standby", func() bool {
			return c.acked.Load() > 0 || admin.Int(t, "SELECT count(*)"+stuck, c.name) > 0
		})
	}

	for pair := range slices.Chunk(consumers, 2) {
		sendUntilStuck(pair[0])
	}

	for pair := range slices.Chunk(consumers, 2) {
		c := pair[0]
		require.Eventually(t, c.name+" has a commit that is only local", func() bool {
			if admin.Int(t, "SELECT count(*) FROM "+c.db.Table("inbox")) > 0 {
				return true
			}

			// An operator cancels the commit. The other commits end with their timeouts, for which pgdriver only hangs up.
			if strings.Contains(c.name, "cancelled") || c.db.Engine.IsPgdriver() {
				admin.Exec(t, "SELECT pg_cancel_backend(pid)"+stuck+" AND query_start < now() - interval '2 s'", c.name)
			}

			return false
		})
		sendUntilStuck(pair[1])
	}

	for _, c := range consumers {
		if c.acked.Load() > 0 {
			t.Errorf("%s has acked an event that the standby does not have", c.name)
		}
	}

	require.OK(t, primary.FailOver(t.Context(), standby))

	for _, c := range consumers {
		require.Eventually(t, c.name+" has acked and handled the event", func() bool {
			return c.acked.Load() == 1 && admin.Int(t, "SELECT count(*) FROM "+c.db.Table("effects")) == 1 &&
				admin.Int(t, "SELECT count(*) FROM "+c.db.Table("inbox_payloads")) == 0
		})
	}

	sending.Wait()
}
