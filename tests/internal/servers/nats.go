package servers

import (
	"context"
	"fmt"
	"os"
	"strconv"
)

// NATS is a NATS server with JetStream, without authentication unless Config
// has some.
type NATS struct {
	instance

	// Config is more of the configuration, in the server's own language. Start
	// reads it.
	Config string
}

// NewNATS returns a NATS server which keeps its streams below dir.
func NewNATS(dir string) *NATS {
	return &NATS{instance: newInstance("nats", dir)}
}

// NewNATSCluster returns the servers of one cluster, a server for each directory.
func NewNATSCluster(dirs ...string) []*NATS {
	listeners := make([]string, len(dirs))
	routes := ""
	for i := range dirs {
		listeners[i] = fmt.Sprintf("127.0.0.1:%d", reservePort())
		routes += fmt.Sprintf("%q\n", "nats://"+listeners[i])
	}
	cluster := make([]*NATS, len(dirs))
	for i, dir := range dirs {
		cluster[i] = NewNATS(dir)
		cluster[i].Config = fmt.Sprintf("server_name: n%d\ncluster {\nname: test\nlisten: %q\nroutes: [\n%s]\n}\n", i, listeners[i], routes)
	}
	return cluster
}

// Addr returns a URL.
func (n *NATS) Addr() string { return "nats://" + n.hostPort() }

// Start starts the server and returns once it answers, see [Server].
func (n *NATS) Start(ctx context.Context) error { return n.start(ctx, n.launch) }

func (n *NATS) launch(ctx context.Context) error {
	path, err := natsPath()
	if err != nil {
		return err
	}
	// By default the server hangs up on a client that is slow to read, as on a busy machine. What was on its way is then lost until
	// AckWait is over.
	config := "max_pending: 512MB\nwrite_deadline: \"60s\"\n" + n.Config
	if err := os.WriteFile(n.path("more.conf"), []byte(config), 0o600); err != nil {
		return err
	}
	return n.run(ctx, command{
		path:  path,
		args:  []string{"-c", n.path("more.conf"), "-a", "127.0.0.1", "-p", strconv.Itoa(n.port), "-js", "-sd", n.path("data")},
		ready: n.ping,
	})
}

// ping waits for the greeting, which the server sends on its own.
func (n *NATS) ping(ctx context.Context) error {
	greeting := make([]byte, len("INFO {"))
	if err := exchange(ctx, n.port, nil, greeting); err != nil {
		return err
	}
	if string(greeting) != "INFO {" {
		return fmt.Errorf("unexpected greeting %q", greeting)
	}
	return nil
}
