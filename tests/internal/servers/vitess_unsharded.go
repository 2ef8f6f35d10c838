package servers

import (
	"context"
	"errors"
	"fmt"
	"os"
)

// UnshardedVitess is the environment variable that, if set, puts Vitess in the place of the shared MariaDB server.
const UnshardedVitess = "INBOX_TEST_UNSHARDED_VITESS"

// UnshardedKeyspaces returns the keyspaces that this Vitess has besides "test". SQL cannot create more.
func UnshardedKeyspaces() (names []string) {
	for i := range 16 {
		names = append(names, fmt.Sprint("test_", i))
	}
	return names
}

// vtcombo is Vitess in one process, in front of one MySQL.
type vtcombo struct {
	instance
	mysql *MariaDB
}

func newSharedMariaDB(dir string) Server {
	if os.Getenv(UnshardedVitess) == "" {
		return NewMariaDB(dir)
	}
	v := &vtcombo{instance: newInstance("mariadb", dir)}
	v.mysql = newVitessMySQL(v.path("mysql"), "--max-connections=2000")
	return v
}

func (v *vtcombo) Addr() string {
	return fmt.Sprintf("root@tcp(%s)/test?multiStatements=true&parseTime=true", v.hostPort())
}

func (v *vtcombo) Start(ctx context.Context) error {
	return v.start(ctx, func(ctx context.Context) error {
		var topology, databases string
		for _, name := range append(UnshardedKeyspaces(), "test") {
			topology += `keyspaces:{name:"` + name + `" shards:{name:"0"} replica_count:1 rdonly_count:-1} `
			databases += "CREATE DATABASE IF NOT EXISTS vt_" + name + "_0;\n"
		}
		if err := startVitessMySQL(ctx, v.mysql, databases); err != nil {
			return err
		}
		return v.runVitess(ctx, "vtcombo", v.port, append(append(gatewayFlags(v.port), tabletFlags(v.mysql)...), "--proto-topo="+topology))
	})
}

func (v *vtcombo) Stop(ctx context.Context) error {
	return errors.Join(v.instance.Kill(), v.mysql.Stop(ctx)) // vtcombo has no data of its own
}

func (v *vtcombo) Kill() error { return errors.Join(v.instance.Kill(), v.mysql.Kill()) }
