package store

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/jmoiron/sqlx"

	"github.com/watermill-inbox/inbox/internal/advice"
)

// changedDriver is the dialect of a known driver whose internals have changed.
type changedDriver struct{ Dialect }

func (changedDriver) DescribeDriver(any) Driver   { return Driver{Known: true} }
func (changedDriver) CheckDriver(any) string      { return "the hook is gone" }
func (changedDriver) LacksCode(err error) bool    { return errors.Is(err, io.EOF) }
func (changedDriver) ClassifyError(error) Meaning { return Other }

type (
	idleConnector struct{ driver.Connector }
	idleConn      struct{ driver.Conn }
)

func (idleConnector) Connect(context.Context) (driver.Conn, error) { return idleConn{}, nil }
func (idleConn) Close() error                                      { return nil }

func TestDBWarnsOnceOfEachChangeInAKnownDriver(t *testing.T) {
	t.Parallel()

	pool := sqlx.NewDb(sql.OpenDB(idleConnector{}), "")
	defer pool.Close()

	conn, err := pool.Connx(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	log := watermill.NewCaptureLogger()
	db := &DB{Engine: changedDriver{}, Settings: Settings{Advice: &advice.Log{Logger: log}}}

	for range 2 {
		if err := db.detectDriver(conn); err != nil {
			t.Fatal(err)
		}

		_ = db.explain(io.ErrClosedPipe)
		_ = db.Retry(func() error { return fmt.Errorf("inserting: %w", io.EOF) }, nil)
	}

	warnings := log.Captured()[watermill.ErrorLogLevel]
	if len(warnings) != 2 || !strings.Contains(warnings[0].Err.Error(), "the hook is gone") || !strings.Contains(warnings[1].Err.Error(), "no code") {
		t.Errorf("got the warnings %v", warnings)
	}
}
