//go:build !sharedservers

package cli_test

import (
	"crypto/x509"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// https://github.com/jackc/pgx/security/advisories/GHSA-w722-7wvf-5whx
func TestVerifyCAWithTheSystemsRootsRefusesAnotherHostsCertificate(t *testing.T) {
	t.Parallel()

	db, certificate := openWithTLS(t)
	migrate := func(host, parameters string) *exec.Cmd {
		dsn := strings.NewReplacer("127.0.0.1", host, "sslmode=disable", "sslmode=verify-ca"+parameters).Replace(db.DSN)
		c := exec.Command(binary, "migrate", "--dsn", dsn, "--table", db.Inbox())
		c.Env = append(os.Environ(), "SSL_CERT_FILE="+certificate) // replaces the system's roots

		return c
	}

	require.Eventually(t, "the certificate's own host is accepted", func() bool { return migrate("127.0.0.1", "").Run() == nil })

	_, stderr := run(t, migrate("localhost", ""), failed)
	requireLine(t, stderr, "certificate is valid for", "not localhost")

	run(t, migrate("localhost", "&sslrootcert="+certificate), done) // the remedy in docs/tools.md#the-command-line
}

// openWithTLS starts a server whose self-signed certificate is valid for 127.0.0.1, and not for localhost.
func openWithTLS(t *testing.T) (db *testdb.DB, certificateFile string) {
	t.Helper()

	server := servers.StartPrivate(t, servers.NewPostgres(t.TempDir()))

	db = testdb.OpenOn(t, testdb.PGX, server.Addr())
	data := db.Lines(t, "SHOW data_directory")[0]

	folder, err := os.Stat(data)
	require.OK(t, err)

	web := httptest.NewTLSServer(nil) // only for its certificate
	web.Close()

	key, err := x509.MarshalPKCS8PrivateKey(web.TLS.Certificates[0].PrivateKey)
	require.OK(t, err)

	for name, block := range map[string]*pem.Block{
		"server.crt": {Type: "CERTIFICATE", Bytes: web.Certificate().Raw}, "server.key": {Type: "PRIVATE KEY", Bytes: key},
	} {
		file := filepath.Join(data, name)
		require.OK(t, os.WriteFile(file, pem.EncodeToMemory(block), 0o600))
		require.OK(t, os.Chown(file, int(folder.Sys().(*syscall.Stat_t).Uid), -1))
	}

	db.Exec(t, "ALTER SYSTEM SET ssl = on")
	db.Exec(t, "SELECT pg_reload_conf()")

	return db, filepath.Join(data, "server.crt")
}
