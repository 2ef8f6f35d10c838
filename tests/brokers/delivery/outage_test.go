//go:build linux && !sharedservers

package delivery

import (
	"context"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The database goes down while consumers are at work, on every broker.
func TestDatabaseThatIsDownForAWhile(t *testing.T) {
	t.Parallel()

	server := process.StartServer(t, "postgres")

	var (
		fixtures  []*fixture
		processes []*process.Instance
	)

	for _, b := range brokers {
		db := testdb.OpenOn(t, testdb.PQ, server.Addr())

		var r route
		if b == watermillSQL { // down together
			r = newRouteOn(t, b, server.Addr(), db)
		} else {
			r = newRoute(t, b, db)
		}

		f := newFixtureOn(t, r, db)
		fixtures = append(fixtures, f)
		processes = append(processes, f.startProcess(t, nowhere, 0))
	}

	for _, end := range outages {
		for i, f := range fixtures {
			processes[i].Send(t, f.newEvents(20)...)
		}

		await(t, "some events to be handled", func() bool { return handled(processes[0]) >= len(fixtures[0].events)-10 })
		require.OK(t, end.now(server))

		for i, f := range fixtures {
			processes[i].Send(t, f.newEvents(20)...)
		}

		require.OK(t, server.Start(t.Context()))

		for i, f := range fixtures {
			await(t, f.Broker+" to deliver everything after the database was "+end.how, func() bool {
				return handled(processes[i]) == len(f.events)
			})
		}
	}

	for _, f := range fixtures {
		f.finish(t)
	}
}

// The broker goes down while a producer and a consumer are at work. The broker's file shows the configuration that its
// client needs to reconnect. Apart from that, the consumer must be restarted when its subscription ends.
func TestBrokerThatIsDownForAWhile(t *testing.T) {
	t.Parallel()

	for i, b := range brokers {
		if b.inProcess() {
			continue // it ends with its consumer: see crash_test.go
		}

		t.Run(b.name, func(t *testing.T) {
			t.Parallel()

			server := process.StartServer(t, b.server)
			db := testdb.Open(t, testdb.PQ)
			brokerDB := db

			if b == watermillSQL { // but not the inbox's database
				brokerDB = testdb.OpenOn(t, testdb.PQ, server.Addr())
			}

			f := newFixtureOn(t, newRouteOn(t, b, server.Addr(), brokerDB), db)
			p := f.startProcess(t, nowhere, 0)

			for _, end := range running.Some(outages[i%2], outages[1-i%2]) { // at least some brokers are stopped, and others killed
				p.Send(t, f.newEvents(20)...)
				await(t, "the broker to have some events", func() bool { return p.Told.Count("published") >= len(f.events)-10 })
				require.OK(t, end.now(server))

				before := p.Told.Count("refused")
				p.Send(t, f.newEvents(20)...)
				await(t, "publishing to fail", func() bool { return p.Told.Count("refused") > before })

				require.OK(t, server.Start(t.Context()))
				await(t, "everything to be delivered after the broker was "+end.how, func() bool {
					return handled(p) == len(f.events)
				})
			}

			f.finish(t)
		})
	}
}

// outages are the ways in which a server can go down.
var outages = []struct {
	how string
	now func(server servers.Server) error
}{
	{"stopped", func(server servers.Server) error { return server.Stop(context.Background()) }},
	{"killed", servers.Server.Kill},
}
