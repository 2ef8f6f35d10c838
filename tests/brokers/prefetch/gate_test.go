package prefetch_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// gate is a proxy between a client and a server. It can be closed.
type gate struct {
	testing.TB
	listener net.Listener
	server   string
	running  sync.WaitGroup
	dropping atomic.Bool // what the server sends is lost

	mu    sync.Mutex
	shut  bool
	conns []net.Conn
}

func newGate(t testing.TB, server string) *gate {
	t.Helper()

	listener, err := net.Listen("tcp4", "127.0.0.1:0")
	require.OK(t, err)

	return gateOn(t, listener, server)
}

// newTLSGate returns a gate that uses TLS with its clients, and the clients' configuration.
func newTLSGate(t testing.TB, server string) (*gate, *tls.Config) {
	t.Helper()

	certificate, client := newCertificate()

	listener, err := tls.Listen("tcp4", "127.0.0.1:0", &tls.Config{
		Certificates: []tls.Certificate{certificate}, MinVersion: tls.VersionTLS12,
	})
	require.OK(t, err)

	return gateOn(t, listener, server), client
}

// newCertificate returns a certificate for this machine, and the configuration of a client that trusts it.
func newCertificate() (certificate tls.Certificate, client *tls.Config) {
	authority := httptest.NewTLSServer(nil) // which has one
	defer authority.Close()

	roots := x509.NewCertPool()
	roots.AddCert(authority.Certificate())

	return authority.TLS.Certificates[0], &tls.Config{RootCAs: roots, ServerName: "127.0.0.1", MinVersion: tls.VersionTLS12}
}

// certificateFiles is newCertificate for servers that read the certificate from files.
func certificateFiles(t testing.TB) (certificate, key string, client *tls.Config) {
	t.Helper()

	made, client := newCertificate()
	encoded, err := x509.MarshalPKCS8PrivateKey(made.PrivateKey)
	require.OK(t, err)

	write := func(name, kind string, bytes []byte) string {
		file := filepath.Join(t.TempDir(), name)
		require.OK(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: bytes}), 0o600))

		return file
	}

	return write("cert.pem", "CERTIFICATE", made.Certificate[0]), write("key.pem", "PRIVATE KEY", encoded), client
}

func gateOn(t testing.TB, listener net.Listener, server string) *gate {
	t.Helper()

	g := &gate{TB: t, listener: listener, server: server}
	g.running.Go(g.accept)
	t.Cleanup(func() {
		require.OK(t, listener.Close())
		g.set(true)
		g.running.Wait()
	})

	return g
}

func (g *gate) accept() {
	for {
		client, err := g.listener.Accept()
		if err != nil {
			return
		}

		server, err := net.Dial("tcp4", g.server)
		if err != nil {
			client.Close()

			continue
		}

		g.mu.Lock()
		g.conns = append(g.conns, client, server)

		if g.shut {
			client.Close()
			server.Close()
		}
		g.mu.Unlock()

		for from, to := range map[net.Conn]net.Conn{client: server, server: lossyConn{client, &g.dropping}} {
			g.running.Go(func() {
				_, _ = io.Copy(to, from) // returns when either is closed
				to.Close()
			})
		}
	}
}

type lossyConn struct {
	net.Conn
	dropping *atomic.Bool
}

func (c lossyConn) Write(data []byte) (int, error) {
	if c.dropping.Load() {
		return len(data), nil
	}

	return c.Conn.Write(data)
}

func (g *gate) addr() string { return g.listener.Addr().String() }

// passed reports whether a client is connected.
func (g *gate) passed() bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	return len(g.conns) > 0
}

// sendAsClient writes to the server on the latest connection.
func (g *gate) sendAsClient(data string) {
	g.mu.Lock()
	defer g.mu.Unlock()

	_, err := io.WriteString(g.conns[len(g.conns)-1], data)
	require.OK(g, err)
}

// set closes or opens the gate. Closing it breaks all connections.
func (g *gate) set(shut bool) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.shut = shut

	for _, conn := range g.conns {
		conn.Close()
	}

	g.conns = nil
}

// way leads to a gate until the gate's host has vanished. From then on, an attempt to connect lasts until it is over.
type way struct {
	wire.Dialer
	vanished atomic.Bool
	attempts chan struct{}
	over     chan struct{}
}

func newWay(to *gate) *way {
	return &way{Dialer: wire.Dialer(to.addr()), attempts: make(chan struct{}, 1), over: make(chan struct{})}
}

func (w *way) Dial(network, addr string) (net.Conn, error) {
	if !w.vanished.Load() {
		return w.Dialer.Dial(network, addr)
	}

	select {
	case w.attempts <- struct{}{}:
	default:
	}

	<-w.over

	return nil, errFails
}
