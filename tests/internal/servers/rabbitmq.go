package servers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
)

// rabbitmqScript starts the server as the current user. The rabbitmq-server in
// PATH on Debian is a wrapper around it that insists on the system user
// rabbitmq and the system directories.
const rabbitmqScript = "/usr/lib/rabbitmq/bin/rabbitmq-server"

// RabbitMQ is a RabbitMQ node without plugins, with the user guest, password
// guest. It has an Erlang port mapper (epmd) and a cookie of its own, and so
// knows nothing of other nodes on the machine.
type RabbitMQ struct {
	instance

	// Config is the content of rabbitmq.conf. Set it before Start.
	Config string

	epmdPort   int
	distPort   int
	sharedEPMD bool // the port mapper belongs to a cluster
}

// NewRabbitMQ returns a RabbitMQ server which keeps its data below dir.
func NewRabbitMQ(dir string) *RabbitMQ {
	return &RabbitMQ{
		instance: newInstance("rabbitmq", dir),
		epmdPort: reservePort(),
		distPort: reservePort(),
	}
}

// Addr returns a URL.
func (r *RabbitMQ) Addr() string { return fmt.Sprintf("amqp://guest:guest@%s/", r.hostPort()) }

// Start starts the server and returns once it answers, see [Server].
func (r *RabbitMQ) Start(ctx context.Context) error { return r.start(ctx, r.launch) }

func (r *RabbitMQ) launch(ctx context.Context) error {
	script, epmd, err := rabbitmqPrograms()
	if err != nil {
		return err
	}
	if !r.sharedEPMD {
		if err := r.run(ctx, epmdCommand(epmd, r.epmdPort)); err != nil {
			return err
		}
	}
	if err := os.WriteFile(r.path("rabbitmq.conf"), []byte(r.Config+"\n"), 0o600); err != nil {
		return err
	}
	if err := os.MkdirAll(r.path("home"), 0o700); err != nil {
		return err
	}
	erlangFirst := "PATH=" + filepath.Dir(epmd) + ":" + os.Getenv("PATH")
	// Among the tests' busy threads, the Erlang VM yields so often that it takes minutes to start.
	return r.run(ctx, command{path: script, env: append(r.environ(), erlangFirst), ownSession: true, ready: r.ping})
}

// epmdCommand starts Erlang's port mapper. The Erlang VM would start one itself,
// as a daemon that outlives everything. It does not when one answers on the port.
func epmdCommand(path string, port int) command {
	return command{
		path: path,
		args: []string{"-address", "127.0.0.1", "-port", strconv.Itoa(port)},
		ready: func(ctx context.Context) error {
			namesRequest := []byte{0, 1, 'n'}
			return exchange(ctx, port, namesRequest, make([]byte, 4))
		},
	}
}

func (r *RabbitMQ) nodeName() string { return fmt.Sprintf("inbox%d@localhost", r.port) }

func (r *RabbitMQ) environ() []string {
	// Schedulers that do not spin leave the processors to the tests.
	erlangArgs := "-kernel inet_dist_use_interface {127,0,0,1} +sbwt none +sbwtdcpu none +sbwtdio none"
	if r.sharedEPMD { // one scheduler leaves the processors to the other nodes
		erlangArgs += fmt.Sprintf(" -setcookie inbox%d +S 1:1", r.epmdPort)
	}
	return []string{
		"HOME=" + r.path("home"),
		"ERL_EPMD_ADDRESS=127.0.0.1",
		fmt.Sprintf("ERL_EPMD_PORT=%d", r.epmdPort),
		"RABBITMQ_NODENAME=" + r.nodeName(),
		"RABBITMQ_NODE_IP_ADDRESS=127.0.0.1",
		fmt.Sprintf("RABBITMQ_NODE_PORT=%d", r.port),
		fmt.Sprintf("RABBITMQ_DIST_PORT=%d", r.distPort),
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=" + erlangArgs,
		// Makes the script exec the Erlang VM instead of supervising it, so
		// that signals reach the VM.
		"RUNNING_UNDER_SYSTEMD=true",
		"RABBITMQ_MNESIA_BASE=" + r.path("data"),
		"RABBITMQ_LOG_BASE=" + r.path("log"),
		"RABBITMQ_LOGS=-",
		"RABBITMQ_CONF_ENV_FILE=" + r.path("rabbitmq-env.conf"),
		"RABBITMQ_CONFIG_FILE=" + r.path("rabbitmq"),
		"RABBITMQ_ADVANCED_CONFIG_FILE=" + r.path("advanced"),
		"RABBITMQ_GENERATED_CONFIG_DIR=" + r.path("generated"),
		"RABBITMQ_ENABLED_PLUGINS_FILE=" + r.path("enabled_plugins"),
		"RABBITMQ_PID_FILE=" + r.path("rabbitmq.pid"),
		"RABBITMQ_FEATURE_FLAGS_FILE=" + r.path("data", "feature_flags"),
	}
}

// ping opens an AMQP 0-9-1 connection as far as the first frame of the server,
// a method frame with Connection.Start.
func (r *RabbitMQ) ping(ctx context.Context) error {
	frame := make([]byte, 1)
	if err := exchange(ctx, r.port, []byte("AMQP\x00\x00\x09\x01"), frame); err != nil {
		return err
	}
	if frame[0] != 1 {
		return errors.New("no AMQP 0-9-1 server on the port")
	}
	return nil
}
