package servers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Vitess is a cluster of etcd, vtctld and vtgate, to which [Vitess.AddShard] adds shards. It needs [InstallVitess].
type Vitess struct {
	instance
	etcdPort, controlPort int
	shards                []*VitessShard // guarded by mu
}

const vitessCell = "test"

// NewVitess returns a cluster which keeps its data below dir.
func NewVitess(dir string) *Vitess {
	return &Vitess{instance: newInstance("vitess", dir), etcdPort: reservePort(), controlPort: reservePort()}
}

// DSN returns the address of a keyspace.
func (v *Vitess) DSN(keyspace string) string {
	return fmt.Sprintf("root@tcp(%s)/%s?parseTime=true", v.hostPort(), keyspace)
}

// Start starts the cluster without keyspaces.
func (v *Vitess) Start(ctx context.Context) error { return v.start(ctx, v.launch) }

func (v *Vitess) launch(ctx context.Context) error {
	prefix, err := condaPrefix("etcd", etcdVersion)
	if err != nil {
		return err
	}
	clients, peers := "http://"+loopback(v.etcdPort), "http://"+loopback(reservePort())
	err = v.run(ctx, command{path: filepath.Join(prefix, "bin", "etcd"), ready: listens(v.etcdPort), args: []string{
		"--data-dir=" + v.path("etcd"), "--listen-client-urls=" + clients, "--advertise-client-urls=" + clients,
		"--listen-peer-urls=" + peers, "--initial-advertise-peer-urls=" + peers, "--initial-cluster=default=" + peers,
	}})
	if err != nil {
		return err
	}

	err = v.runVitess(ctx, "vtctld", v.controlPort, v.withTopology(
		"--cell="+vitessCell, "--service-map=grpc-vtctld", fmt.Sprint("--grpc-port=", v.controlPort)))
	if err != nil {
		return err
	}
	if _, err = v.Control(ctx, "AddCellInfo", "--root=/"+vitessCell, "--server-address="+loopback(v.etcdPort), vitessCell); err != nil {
		return err
	}

	return v.runGateway(ctx, v.port)
}

// AddGateway starts another vtgate with further flags, and returns its address for a keyspace.
func (v *Vitess) AddGateway(ctx context.Context, keyspace string, flags ...string) (dsn string, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()

	port := reservePort()

	return strings.Replace(v.DSN(keyspace), v.hostPort(), loopback(port), 1), v.runGateway(ctx, port, flags...)
}

func (v *Vitess) runGateway(ctx context.Context, port int, flags ...string) error {
	return v.runVitess(ctx, "vtgate", port, v.withTopology(append(slices.Concat(gatewayFlags(port), flags),
		"--cell="+vitessCell, "--cells-to-watch="+vitessCell, "--tablet-types-to-wait=primary", "--tablet-refresh-interval=1s",
		"--transaction-mode=single", "--enable-buffer")...))
}

func (v *Vitess) withTopology(args ...string) []string {
	return append(args, "--topo-implementation=etcd2", "--topo-global-server-address="+loopback(v.etcdPort), "--topo-global-root=/global")
}

func gatewayFlags(port int) []string {
	return []string{
		"--mysql-server-bind-address=127.0.0.1", fmt.Sprint("--mysql-server-port=", port), "--mysql-auth-server-impl=none",
		"--gateway-initial-tablet-timeout=3s",
	}
}

func listens(port int) func(context.Context) error {
	return func(ctx context.Context) error { return exchange(ctx, port, nil, nil) }
}

// runVitess starts a program of Vitess, and waits until it listens on a port.
func (s *instance) runVitess(ctx context.Context, program string, port int, args []string) error {
	c, err := s.vitessCommand(ctx, program, args...)
	if err != nil {
		return err
	}
	c.ready = listens(port)
	return s.run(ctx, c)
}

// Control runs vtctldclient and returns its output.
func (v *Vitess) Control(ctx context.Context, args ...string) (string, error) {
	dir, err := vitessDir()
	if err != nil {
		return "", err
	}
	args = slices.Insert(args, 0, "--server="+loopback(v.controlPort))
	output, err := exec.CommandContext(ctx, filepath.Join(dir, "vtctldclient"), args...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("vtctldclient %s: %w: %s", strings.Join(args, " "), err, output)
	}
	return string(output), err
}

// Kill ends all processes of the cluster and its shards.
func (v *Vitess) Kill() error {
	err := v.instance.Kill()

	v.mu.Lock()
	defer v.mu.Unlock()

	for _, shard := range v.shards {
		err = errors.Join(err, shard.Kill(), shard.MySQL.Kill())
	}
	return err
}

// VitessShard is the primary tablet of a shard. Its database is "test" on its own MySQL, which keeps running when the tablet stops.
type VitessShard struct {
	instance
	MySQL *MariaDB

	cluster         *Vitess
	keyspace, shard string
}

// AddShard starts a shard such as "-80", and creates the keyspace if it is new. A shard that overlaps another shard serves only
// after resharding. options are for its MySQL. AddShard is safe for concurrent use.
func (v *Vitess) AddShard(ctx context.Context, keyspace, shard string, options ...string) (*VitessShard, error) {
	s := &VitessShard{instance: newInstance("vttablet", v.path(keyspace+"_"+shard)), cluster: v, keyspace: keyspace, shard: shard}
	s.MySQL = newVitessMySQL(s.path("mysql"), options...)

	v.mu.Lock()
	v.shards = append(v.shards, s)
	v.mu.Unlock()

	if err := startVitessMySQL(ctx, s.MySQL, ""); err != nil {
		return nil, err
	}
	if err := s.Start(ctx); err != nil {
		return nil, err
	}
	_, err := v.Control(ctx, "TabletExternallyReparented", s.alias())
	return s, err
}

func (s *VitessShard) alias() string { return fmt.Sprint(vitessCell, "-", s.port) }

// Start starts the tablet, also after Stop or Kill.
func (s *VitessShard) Start(ctx context.Context) error {
	return s.start(ctx, func(ctx context.Context) error {
		return s.runVitess(ctx, "vttablet", s.port, s.cluster.withTopology(append(tabletFlags(s.MySQL),
			"--unmanaged", "--tablet-path="+s.alias(), fmt.Sprint("--grpc-port=", s.port), "--health-check-interval=1s",
			"--init-keyspace="+s.keyspace, "--init-shard="+s.shard, "--init-tablet-type=replica", "--init-db-name-override=test",
			"--service-map=grpc-queryservice,grpc-tabletmanager,grpc-updatestream")...))
	})
}

func tabletFlags(m *MariaDB) []string {
	flags := []string{
		"--tablet-hostname=127.0.0.1", "--db-host=127.0.0.1", fmt.Sprint("--db-port=", m.port), "--db-charset=utf8mb4",
		"--queryserver-config-transaction-cap=100",
	}
	for _, role := range []string{"app", "dba", "allprivs", "filtered", "repl"} {
		flags = append(flags, "--db-"+role+"-user=vitess", "--db-"+role+"-password=vitess")
	}
	return flags
}

// newVitessMySQL returns a MySQL with the binary log that resharding reads.
func newVitessMySQL(dir string, options ...string) *MariaDB {
	m := NewMariaDB(dir)
	m.mysqlVersion = vitessMySQLVersion
	m.given = append([]string{
		"--log-bin=binlog", "--sync-binlog=0", "--gtid-mode=ON", "--enforce-gtid-consistency=ON", fmt.Sprint("--server-id=", m.port),
		"--performance-schema=OFF", "--init-file=" + m.path("users.sql"),
	}, options...)
	return m
}

// startVitessMySQL also creates the tablet's user, which must have a password, and runs a script.
func startVitessMySQL(ctx context.Context, m *MariaDB, script string) error {
	const users = "CREATE USER IF NOT EXISTS vitess IDENTIFIED BY 'vitess';\nGRANT ALL ON *.* TO vitess WITH GRANT OPTION;\n"

	if err := os.MkdirAll(m.dir, 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(m.path("users.sql"), []byte(users+script), 0o600); err != nil {
		return err
	}
	return m.Start(ctx)
}
