// Package delivery tests on real brokers that a handler's writes happen exactly once: after nacks, lost acks, killed
// processes, deployments, moves to another broker, and outages of the broker or the database. The scenarios do not
// depend on the broker; each broker has an adapter in its own file.
package delivery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/servers/private"
)

func TestMain(m *testing.M) {
	process.Main(childVariable, runChild)
	running.SetParallel(12)

	if !private.CanStart { // the tests use the shared PostgreSQL server
		leaks.Verify(m, leaks.OfBrokerClients()...)

		return
	}

	stop, err := startOwnPostgres()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}

	opts := append(leaks.OfBrokerClients(), goleak.IgnoreCurrent()) // started with the server

	goleak.VerifyTestMain(leaks.Patient(m, opts...), append(opts,
		goleak.Cleanup(func(code int) {
			if err := stop(); err != nil {
				fmt.Fprintln(os.Stderr, err)

				code = max(code, 1)
			}

			os.Exit(code)
		}),
	)...)
}

// startOwnPostgres starts a PostgreSQL server for this package, instead of the shared one. watermill-sql's subscriber
// delivers no message while an older transaction is open anywhere on the server, so tests of other packages could block
// it.
func startOwnPostgres() (stop func() error, err error) {
	dir, err := os.MkdirTemp("", "inbox-brokers-")
	if err != nil {
		return nil, err
	}

	server := servers.NewPostgres(dir)
	if err := server.Start(context.Background()); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}

	return func() error {
		return errors.Join(server.Stop(context.Background()), os.RemoveAll(dir))
	}, os.Setenv(servers.Variable("postgres"), server.Addr())
}
