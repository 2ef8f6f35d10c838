package servers

import (
	"context"
	"errors"
	"fmt"
	"os"
)

// UnshardedVitess is the environment variable that, if set, puts Vitess in the place of the shared MariaDB server.
const UnshardedVitess = "INBOX_TEST_UNSHARDED_VITESS"

// vtcombo is Vitess in one process, in front of one MySQL. CREATE DATABASE makes an unsharded keyspace there.
type vtcombo struct {
	instance
	mysql *MariaDB
}

func newSharedMariaDB(dir string) Server {
	if os.Getenv(UnshardedVitess) == "" {
		return NewMariaDB(dir)
	}
	v := &vtcombo{instance: newInstance("mariadb", dir)}
	v.mysql = newVitessMySQL(v.path("mysql"))
	return v
}

func (v *vtcombo) Addr() string {
	return fmt.Sprintf("root@tcp(%s)/test?multiStatements=true&parseTime=true", v.hostPort())
}

func (v *vtcombo) Start(ctx context.Context) error {
	return v.start(ctx, func(ctx context.Context) error {
		if err := startVitessMySQL(ctx, v.mysql); err != nil {
			return err
		}
		return v.runVitess(ctx, "vtcombo", v.port, append(append(gatewayFlags(v.port), tabletFlags(v.mysql)...),
			`--proto-topo=keyspaces:{name:"test" shards:{name:"0" db_name_override:"test"} replica_count:1 rdonly_count:-1}`))
	})
}

func (v *vtcombo) Stop(ctx context.Context) error {
	return errors.Join(v.instance.Kill(), v.mysql.Stop(ctx)) // vtcombo has no data of its own
}

func (v *vtcombo) Kill() error { return errors.Join(v.instance.Kill(), v.mysql.Kill()) }
