package servers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// MariaDB is a MariaDB server with the user root, who needs no password, and
// the empty database test. Like [Postgres], it does not sync commits to disk.
// With [MySQLVersion], it is a MySQL server.
type MariaDB struct {
	instance
	given        []string
	mysqlVersion string // "" for MariaDB
}

// SyncCommits is an option with which [MariaDB] syncs every commit to disk.
const SyncCommits = "--innodb-flush-log-at-trx-commit=1"

// NewMariaDB returns a MariaDB server which keeps its data below dir. Options,
// such as "--read-only", are added to those of the tests.
func NewMariaDB(dir string, options ...string) *MariaDB {
	return &MariaDB{newInstance("mariadb", dir), options, os.Getenv(MySQLVersion)}
}

// Addr returns a DSN. Its parameters are for the tests: several statements at
// once, and names in double quotes, as in all other databases.
func (m *MariaDB) Addr() string {
	return fmt.Sprintf("root@tcp(%s)/test?multiStatements=true&parseTime=true&sql_mode=%%27TRADITIONAL,ANSI_QUOTES%%27", m.hostPort())
}

// Start starts the server and returns once it answers, see [Server].
func (m *MariaDB) Start(ctx context.Context) error { return m.start(ctx, m.launch) }

func (m *MariaDB) launch(ctx context.Context) error {
	args := []string{
		"--no-defaults", "--datadir=" + m.path("data"), "--user=" + mariadbUser(),
		// A server that starts deletes the temporary files of others there, also that which installs the tables.
		"--tmpdir=" + m.path("tmp"),
	}
	if err := os.MkdirAll(m.path("tmp"), 0o700); err != nil {
		return err
	}
	if m.mysqlVersion != "" {
		return m.launchMySQL(ctx, m.mysqlVersion, args)
	}
	server, err := mariadbPath()
	if err != nil {
		return err
	}
	install := "mariadb-install-db"
	if version := os.Getenv(MariaDBVersion); version != "" {
		dir, err := mariadbDir(version)
		if err != nil {
			return err
		}
		server, install = filepath.Join(dir, "bin", "mariadbd"), filepath.Join(dir, "scripts", install)
		args = append(args, "--basedir="+dir)
	}
	if _, err := os.Stat(m.path("data")); errors.Is(err, os.ErrNotExist) {
		if install, err = exec.LookPath(install); err != nil {
			return err
		}
		err := m.runTool(ctx, command{path: install, args: append(slices.Clone(args), "--auth-root-authentication-method=normal")})
		if err != nil {
			return err
		}
	}
	// Since 11.4 it would make a certificate first, which takes seconds.
	return m.serve(ctx, server, slices.Concat(args, []string{"--skip-ssl"}, m.fastDDL("--debug-no-sync")))
}

// fastDDL returns options with which creating and dropping a test's tables takes a third of the time, followed by the
// product's own options. A server with [SyncCommits] is measured, so it keeps the defaults.
func (m *MariaDB) fastDDL(own ...string) []string {
	if slices.Contains(m.given, SyncCommits) {
		return nil
	}
	return append([]string{"--innodb-file-per-table=0", "--innodb-flush-method=nosync"}, own...)
}

// serve runs the server program with args and the options that MariaDB and MySQL share.
func (m *MariaDB) serve(ctx context.Context, server string, args []string) error {
	return m.run(ctx, command{
		path: server,
		args: slices.Concat(args, []string{
			"--bind-address=127.0.0.1", fmt.Sprintf("--port=%d", m.port),
			// Relative to the data directory: the path of a socket is limited
			// to 107 bytes, and temporary directories of tests can be longer.
			"--socket=mariadb.sock",
			"--max-connections=500", "--innodb-buffer-pool-size=256M",
			"--innodb-flush-log-at-trx-commit=2",
		}, m.given),
		ready: m.ping,
	})
}

// mariadbUser is whom the server runs as. It refuses root without being told.
func mariadbUser() string {
	if os.Getuid() == 0 {
		return "root"
	}
	return os.Getenv("USER")
}

// mariadbPath finds the server, which Debian keeps out of the PATH of users.
func mariadbPath() (string, error) {
	const debian = "/usr/sbin/mariadbd"
	if path, err := exec.LookPath("mariadbd"); err == nil {
		return path, nil
	}
	return exec.LookPath(debian)
}

// ping reads the beginning of the server's greeting, which has the version of
// the protocol after four bytes.
func (m *MariaDB) ping(ctx context.Context) error {
	greeting := make([]byte, 5)
	if err := exchange(ctx, m.port, nil, greeting); err != nil {
		return err
	}
	if greeting[4] != 10 {
		return errors.New("no MariaDB server on the port")
	}
	return nil
}
