//go:build linux && !sharedservers

// Package vanished_test drops the packets of a database's connections in the kernel, as a vanished host does.
package vanished_test

import (
	"context"
	"crypto/x509"
	"database/sql"
	"encoding/pem"
	"flag"
	"net/http/httptest"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

var realTime = flag.Bool("real-time", false, "use the library's own durations, which takes two minutes")

// second is a second of the library's clock.
var second = 50 * time.Millisecond

func TestMain(m *testing.M) {
	flag.Parse()
	running.SetParallel(32) // the cases only wait

	if *realTime {
		second = time.Second
	} else {
		timing.Set((*sql.DB)(nil), func(d *timing.Durations) {
			d.ProbeTimeout /= 5
			testdb.SetByName(d, "Unanswered", 42*second)
		})
	}

	m.Run()
}

// client is a way to reach a database.
type client struct {
	engine  testdb.Engine
	hasPool bool // through pgxinbox.New
}

var clients = map[string]client{
	"pgx": {engine: testdb.PGX}, "a pgx pool": {testdb.PGX, true}, "lib pq": {engine: testdb.PQ}, "MySQL": {engine: testdb.MySQL},
}

// service has the README's diff, and reaches its database through a wire.
type service struct {
	*fixture.Shop

	direct *testdb.DB
	line   *wire.Wire
	orders running.Broker
}

func newService(t *testing.T, c client, direct *testdb.DB) *service {
	t.Helper()
	direct.EffectsTable(t)

	db, line := direct.ThroughWire(t)
	t.Cleanup(line.Cut) // a test that fails would otherwise wait for the kernel

	s := &service{Shop: fixture.NewShop(t, db), direct: direct, line: line, orders: running.NewBroker()}
	if !c.hasPool {
		return s
	}

	pool, err := pgxpool.New(t.Context(), db.DSN)
	require.OK(t, err)
	t.Cleanup(func() { line.Cut(); pool.Close() })

	ib, _, err := pgxinbox.New(pool, inbox.WithTable(db.Inbox()), inbox.WithLogger(s.Log))
	require.OK(t, err)

	s.Shop = fixture.NewShopOn(t, &fixture.Service{DB: db, Inbox: ib, Log: s.Log})

	return s
}

func forEachClient(t *testing.T, test func(*testing.T, *service)) {
	t.Helper()

	for name, c := range clients {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newService(t, c, testdb.Open(t, c.engine)))
		})
	}
}

// blackout drops the packets of the open connections until end is called.
func (s *service) blackout(t *testing.T) (end func()) {
	t.Helper()

	detach, err := s.line.Blackout()
	require.OK(t, err)

	return func() { _ = detach() } // a connection may have ended meanwhile
}

// startWithTLS starts a private server that has a certificate, and returns a DSN that requires TLS.
func startWithTLS(t *testing.T, engine testdb.Engine) (dsn string) {
	t.Helper()

	dir := t.TempDir()
	file := writeCertificate(t, dir)

	var server servers.Server = servers.NewPostgres(dir, "ssl=on", "ssl_cert_file="+file, "ssl_key_file="+file)
	if engine == testdb.MySQL {
		server = servers.NewMariaDB(dir, "--ssl", "--ssl-cert="+file, "--ssl-key="+file)
	} else if os.Getuid() == 0 {
		account, err := user.Lookup("postgres")
		require.OK(t, err)

		uid, err := strconv.Atoi(account.Uid)
		require.OK(t, err)
		require.OK(t, os.Chown(file, uid, -1))
	}

	t.Cleanup(func() { require.OK(t, server.Stop(context.Background())) })
	require.OK(t, server.Start(t.Context()))

	return strings.NewReplacer("sslmode=disable", "sslmode=require", "parseTime=true", "parseTime=true&tls=skip-verify").Replace(server.Addr())
}

// writeCertificate writes httptest's certificate and its key into one file.
func writeCertificate(t *testing.T, dir string) (file string) {
	t.Helper()

	source := httptest.NewTLSServer(nil)
	source.Close()

	certificate := source.TLS.Certificates[0]

	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	require.OK(t, err)

	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Certificate[0]})
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)

	file = filepath.Join(dir, "server.pem")
	require.OK(t, os.WriteFile(file, text, 0o600))

	return file
}
