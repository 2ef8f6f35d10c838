// Package policies_test tests docs/tenants.md: tenants share a database, and row-level security separates them.
package policies_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) {
	leaks.Verify(m)
}

const connections = 2

var tenants = running.Numbered("tenant-%d", 8)

type tenantKey struct{}

func as(ctx context.Context, tenant string) context.Context {
	return context.WithValue(ctx, tenantKey{}, tenant)
}

func tenantOf(ctx context.Context) string {
	tenant, _ := ctx.Value(tenantKey{}).(string)

	return tenant
}

// shop has an account for each tenant.
type shop struct {
	admin *testdb.DB // sees all rows
	dsn   string     // of the service's role
	sign  string     // appends its argument to each account that it sees

	db   *sql.DB
	pool *pgxpool.Pool // may be nil
}

func newShop(t *testing.T, engine testdb.Engine) *shop {
	t.Helper()

	admin := testdb.Open(t, engine)
	admin.New(t) // creates the inbox's tables

	accounts := admin.Table("accounts")
	admin.Exec(t, "CREATE TABLE "+accounts+" (tenant varchar(20) PRIMARY KEY, signed text)")

	for _, tenant := range tenants {
		admin.Exec(t, "INSERT INTO "+accounts+" VALUES ('"+tenant+"', '')")
	}

	if engine == testdb.MySQL { // has no policies
		sign := "UPDATE " + accounts + " SET signed = concat(signed, ?) WHERE tenant = BINARY @tenant"

		return &shop{admin: admin, dsn: admin.DSN, sign: sign}
	}

	role := admin.Schema + "_app"
	admin.Exec(t, fmt.Sprintf(`CREATE ROLE %[1]s; GRANT USAGE ON SCHEMA %[2]s TO %[1]s; GRANT ALL ON ALL TABLES IN SCHEMA %[2]s TO %[1]s;
		ALTER TABLE %[3]s ENABLE ROW LEVEL SECURITY;
		CREATE POLICY own_rows ON %[3]s USING (tenant = current_setting('app.tenant', true))`, role, admin.Schema, accounts))
	t.Cleanup(func() { admin.Exec(t, "DROP OWNED BY "+role+"; DROP ROLE "+role) })

	return &shop{admin: admin, dsn: admin.DSN + "&role=" + role, sign: "UPDATE " + accounts + " SET signed = signed || $1"}
}

func (s *shop) connect(t *testing.T, connector driver.Connector) {
	t.Helper()

	db := sql.OpenDB(connector)
	db.SetMaxOpenConns(connections)
	t.Cleanup(func() { require.OK(t, db.Close()) })

	s.db = db
}

// sharePool builds by hand what pgxinbox.New builds, so that a test can pass options of stdlib.
func (s *shop) sharePool(t *testing.T, configure func(*pgxpool.Config), opts ...stdlib.OptionOpenDB) {
	t.Helper()

	config, err := pgxpool.ParseConfig(s.dsn)
	require.OK(t, err)

	config.MaxConns = connections
	configure(config)

	s.pool, err = pgxpool.NewWithConfig(t.Context(), config)
	require.OK(t, err)
	t.Cleanup(s.pool.Close)

	s.connect(t, pgxinbox.Pipelined(stdlib.GetPoolConnector(s.pool, opts...)))
	s.db.SetMaxIdleConns(0)
}

func (s *shop) newInbox(t *testing.T, opts ...inbox.Option) *inbox.Inbox {
	t.Helper()

	opts = append(opts, inbox.WithLogger(fixture.NewLog()))
	if s.pool != nil {
		opts = append(opts, inbox.WithoutPreparedStatements())
	}

	db := &testdb.DB{DB: s.db, Engine: s.admin.Engine, DSN: s.dsn, Schema: s.admin.Schema}
	ib := db.NewUnmigrated(t, opts...)
	t.Cleanup(func() { require.OK(t, ib.DB().Close()) })

	return ib
}

// eachSignedItsOwn reports whether each account has its tenant's signature and no other. It clears the signatures.
func (s *shop) eachSignedItsOwn(t *testing.T) bool {
	t.Helper()

	wrong := s.admin.Int(t, "SELECT count(*) FROM "+s.admin.Table("accounts")+" WHERE signed <> concat('by ', tenant)")
	s.admin.Exec(t, "UPDATE "+s.admin.Table("accounts")+" SET signed = ''")

	return wrong == 0
}

func (s *shop) signOn(ctx context.Context, target testdb.Execer) error {
	_, err := target.ExecContext(ctx, s.sign, "by "+tenantOf(ctx))

	return err
}
