package servers

import (
	"context"
	"fmt"
	"os/exec"
)

// Prometheus is a Prometheus server. A test that needs it starts its own.
type Prometheus struct {
	instance
}

// NewPrometheus returns a server which reads prometheus.yml in dir, and keeps its data below dir.
func NewPrometheus(dir string) *Prometheus { return &Prometheus{newInstance("prometheus", dir)} }

// Addr returns the server's URL.
func (p *Prometheus) Addr() string { return "http://" + p.hostPort() }

// Start starts the server and returns once it answers, see [Server].
func (p *Prometheus) Start(ctx context.Context) error { return p.start(ctx, p.launch) }

func (p *Prometheus) launch(ctx context.Context) error {
	path, err := exec.LookPath("prometheus")
	if err != nil {
		return err
	}
	return p.run(ctx, command{
		path:  path,
		args:  []string{"--config.file", p.path("prometheus.yml"), "--storage.tsdb.path", p.path("data"), "--web.listen-address", p.hostPort()},
		ready: p.ping,
	})
}

func (p *Prometheus) ping(ctx context.Context) error {
	const ready = "HTTP/1.0 200"
	reply := make([]byte, len(ready))
	if err := exchange(ctx, p.port, []byte("GET /-/ready HTTP/1.0\r\n\r\n"), reply); err != nil {
		return err
	}
	if string(reply) != ready {
		return fmt.Errorf("unexpected reply %q", reply)
	}
	return nil
}
