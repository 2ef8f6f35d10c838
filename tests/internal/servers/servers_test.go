//go:build linux && !sharedservers

package servers_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"net/url"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

func TestPostgres(t *testing.T) {
	t.Parallel()
	s := servers.NewPostgres(t.TempDir())
	testRestarts(t, s, shared(t, s.Name()),
		func() { psql(t, s.Addr(), "create table kept (n int); insert into kept values (42)") },
		func() {
			if got := psql(t, s.Addr(), "select n from kept"); got != "42" {
				t.Errorf("the table holds %q after a restart, want 42", got)
			}
		})
}

func TestRabbitMQ(t *testing.T) {
	t.Parallel()
	testRestarts(t, newServer(t, "rabbitmq"), shared(t, "rabbitmq"), nil, nil)
}

func TestNATS(t *testing.T) {
	t.Parallel()
	s := servers.NewNATS(t.TempDir())
	testRestarts(t, s, shared(t, s.Name()),
		func() {
			jetStream(t, s.Addr(), "STREAM.CREATE.KEPT", `{"name":"KEPT","subjects":["kept"],"storage":"file"}`)
		},
		func() {
			if info := jetStream(t, s.Addr(), "STREAM.INFO.KEPT", ""); !strings.Contains(info, `"name":"KEPT"`) {
				t.Errorf("the stream is gone after a restart: %s", info)
			}
		})
}

func TestKafka(t *testing.T) {
	t.Parallel()
	testRestarts(t, newServer(t, "kafka"), shared(t, "kafka"), nil, nil)
}

func TestRedis(t *testing.T) {
	t.Parallel()
	s := servers.NewRedis(t.TempDir())
	client := redis.NewClient(&redis.Options{Addr: s.Addr()})
	defer func() {
		if err := client.Close(); err != nil {
			t.Error(err)
		}
	}()
	testRestarts(t, s, shared(t, s.Name()),
		func() {
			if err := client.Set(t.Context(), "kept", 42, 0).Err(); err != nil {
				t.Fatal(err)
			}
		},
		func() {
			if got, err := client.Get(t.Context(), "kept").Result(); got != "42" {
				t.Errorf("the key is %q after a restart, want 42: %v", got, err)
			}
		})
}

func TestStartReportsTheEndOfTheLog(t *testing.T) {
	t.Parallel()
	s := servers.NewNATS(t.TempDir())
	listener, err := net.Listen("tcp4", hostPort(t, s.Addr()))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	// The port is taken by something that is no NATS server.
	err = s.Start(t.Context())
	if err == nil {
		t.Fatal("the server started on a port that is taken")
	}
	for _, want := range []string{"starting nats", s.LogFile(), "address already in use"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("error does not mention %q: %v", want, err)
		}
	}
}

func TestFromEnv(t *testing.T) {
	t.Setenv("INBOX_TEST_KAFKA", "127.0.0.1:1")
	t.Setenv("INBOX_TEST_NATS", "")
	if addr, err := servers.FromEnv("kafka"); err != nil || addr != "127.0.0.1:1" {
		t.Errorf("FromEnv(kafka) = %q, %v", addr, err)
	}
	if _, err := servers.FromEnv("nats"); err == nil || !strings.Contains(err.Error(), "make test") {
		t.Errorf("FromEnv(nats) does not explain what to do: %v", err)
	}
}

// testRestarts takes a server through its whole life, while another one of its
// kind runs at the address beside, which must not be affected. write stores something
// that verify must find after the server has been started again. A server without them
// takes long to start, and is only started once: tests of outages kill and restart it.
func testRestarts(t *testing.T, s servers.Server, beside string, write, verify func()) {
	t.Helper()
	if beside == s.Addr() {
		t.Fatalf("two servers have the address %s", s.Addr())
	}

	start(t, s)
	requireOpen(t, s.Addr())
	addr := s.Addr()
	if write != nil {
		write()
	}
	if err := s.Start(t.Context()); err == nil {
		t.Error("a running server was started again")
	}

	end := map[string]func() error{
		"kill": s.Kill,
		"stop": func() error { return s.Stop(t.Context()) },
	}
	ways := []string{"kill", "stop"}
	if verify == nil {
		ways = []string{"stop"}
	}
	for _, how := range ways {
		begin := time.Now()
		if err := end[how](); err != nil {
			t.Fatal(err)
		}
		requireClosed(t, s)
		requireOpen(t, beside)
		if verify == nil {
			break
		}
		ended := time.Now()
		start(t, s)
		requireOpen(t, s.Addr())
		t.Logf("%s took %v, the start after it %v", how, ended.Sub(begin), time.Since(ended))
		if s.Addr() != addr {
			t.Fatalf("address changed from %s to %s", addr, s.Addr())
		}
		verify()
	}

	for range 2 {
		if err := s.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	requireClosed(t, s)
}

func shared(t *testing.T, name string) string {
	t.Helper()
	addr, err := servers.FromEnv(name)
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

func newServer(t *testing.T, name string) servers.Server {
	t.Helper()
	s, err := servers.New(name, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func start(t *testing.T, s servers.Server) {
	t.Helper()
	t.Cleanup(func() {
		if err := s.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	})
	if err := s.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func requireOpen(t *testing.T, addr string) {
	t.Helper()
	conn, err := net.Dial("tcp4", hostPort(t, addr))
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
}

func requireClosed(t *testing.T, s servers.Server) {
	t.Helper()
	if conn, err := net.Dial("tcp4", hostPort(t, s.Addr())); err == nil {
		conn.Close()
		t.Fatalf("%s still listens on %s", s.Name(), conn.RemoteAddr())
	}
}

func hostPort(t *testing.T, addr string) string {
	t.Helper()
	if !strings.Contains(addr, "://") {
		return addr
	}
	u, err := url.Parse(addr)
	if err != nil {
		t.Fatal(err)
	}
	return u.Host
}

func psql(t *testing.T, dsn, query string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "psql", "-X", "-At", "-v", "ON_ERROR_STOP=1", "-c", query, dsn).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return string(bytes.TrimSpace(out))
}

// jetStream calls the JetStream API of a NATS server and returns the answer.
func jetStream(t *testing.T, addr, call, request string) string {
	t.Helper()
	conn, err := net.Dial("tcp4", strings.TrimPrefix(addr, "nats://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(conn, "CONNECT {\"verbose\":false}\r\nSUB answer 1\r\nPUB $JS.API.%s answer %d\r\n%s\r\n",
		call, len(request), request)
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		if line := lines.Text(); strings.HasPrefix(line, "{") {
			return line
		}
	}
	t.Fatalf("no answer to %s", call)
	return ""
}
