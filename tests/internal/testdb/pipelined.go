package testdb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"os"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox/pgxinbox"
)

// With INBOX_TEST_PIPELINED, the connector takes the place of pgx in every suite. See .ci/run drivers:pipelined.
func init() {
	sql.Register(Pipelined.Driver, pipelinedDriver{})

	if os.Getenv("INBOX_TEST_PIPELINED") != "" {
		PGX.Driver = Pipelined.Driver
		keepOnly(PGX)
		wrapPool = pgxinbox.Pipelined
	}
}

// pipelinedDriver gives the connector a name, under which tests can open and wrap it like any other driver.
type pipelinedDriver struct{ driver.Connector }

func (pipelinedDriver) Driver() driver.Driver { return pipelinedDriver{} }

func (pipelinedDriver) OpenConnector(dsn string) (driver.Connector, error) {
	c, err := stdlib.GetDefaultDriver().(driver.DriverContext).OpenConnector(dsn)

	return pipelinedDriver{pgxinbox.Pipelined(c)}, err
}

func (d pipelinedDriver) Open(dsn string) (driver.Conn, error) {
	c, err := d.OpenConnector(dsn)
	if err != nil {
		return nil, err
	}

	return c.Connect(context.Background())
}
