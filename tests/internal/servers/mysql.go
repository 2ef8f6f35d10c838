package servers

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
)

// MySQLVersion is the environment variable with a release of MySQL that conda-forge has, such as 8.4.2. If it is set, every
// [MariaDB] server is that MySQL instead, so the same tests run on both products.
const MySQLVersion = "INBOX_TEST_MYSQL_VERSION"

const mysqlPackage = "mysql-server"

// launchMySQL starts MySQL in the place of MariaDB. common are the options for both initializing and running it.
func (m *MariaDB) launchMySQL(ctx context.Context, version string, common []string) error {
	prefix, err := condaPrefix(mysqlPackage, version)
	if err != nil {
		return err
	}
	server := filepath.Join(prefix, "bin", "mysqld")
	common = append(slices.Clone(common), "--basedir="+prefix)

	if _, err := os.Stat(m.path("data")); errors.Is(err, os.ErrNotExist) {
		if err := os.WriteFile(m.path("init.sql"), []byte("CREATE DATABASE test;\n"), 0o600); err != nil {
			return err
		}
		initialize := []string{"--initialize-insecure", "--init-file=" + m.path("init.sql"), "--innodb-flush-log-at-trx-commit=2"}
		if err := m.runTool(ctx, command{path: server, args: slices.Concat(common, initialize)}); err != nil {
			return err
		}
	}
	// The X protocol would listen on a fixed port. The other options are MariaDB's defaults, which keep the tests fast.
	return m.serve(ctx, server, slices.Concat(common, []string{"--mysqlx=OFF", "--skip-log-bin", "--max-allowed-packet=16M"}, m.fastDDL()))
}
