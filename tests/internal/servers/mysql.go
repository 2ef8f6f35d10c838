package servers

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
)

// MySQLVersion is the environment variable with a release of MySQL that conda-forge has, such as 8.4.2, or with a key of
// mysqlSuites. If it is set, every [MariaDB] server is that MySQL instead, so the same tests run on both products.
const MySQLVersion = "INBOX_TEST_MYSQL_VERSION"

const mysqlPackage = "mysql-server"

// mysqlSuites names the Debian release that has a series of MySQL which conda-forge lacks.
var mysqlSuites = map[string]string{"9.7": "sid"}

// installMySQL installs a release in the user's cache directory, unless it is already there. Both sources use the same folder.
func installMySQL(ctx context.Context, out io.Writer, version string) error {
	suite, ok := mysqlSuites[version]
	if !ok {
		return installConda(ctx, out, mysqlPackage, version)
	}
	prefix, err := condaPrefix(mysqlPackage, version)
	if err != nil {
		return err
	}
	return unpackFromDebian(ctx, out, suite, "mysql-server-core="+version+".*", prefix, adaptMariaDB)
}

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
	// The X protocol would listen on a fixed port, and Debian's folder for files does not exist. MariaDB's size of a packet keeps the
	// tests fast. The binary log and GTIDs keep the release's defaults, because they decide which statements the server refuses.
	own := []string{"--mysqlx=OFF", "--secure-file-priv=NULL", "--max-allowed-packet=16M"}

	return m.serve(ctx, server, slices.Concat(common, own, m.fastDDL("--sync-binlog=0")))
}
