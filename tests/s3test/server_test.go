//go:build linux

package s3test

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

const (
	region    = "us-east-1"
	accessKey = "operator"
	secretKey = "secretword"
	patience  = 3 * time.Minute
)

// server is an S3 server that keeps its objects in a folder.
type server struct {
	dir, socket string
	cmd         *exec.Cmd
}

func newServer(t *testing.T) *server {
	t.Helper()

	dir, err := os.MkdirTemp("", "s3test-") //nolint:usetesting // names of t.TempDir are too long for a socket's
	noError(t, err)

	s := &server{dir: filepath.Join(dir, "objects"), socket: filepath.Join(dir, "socket")}
	noError(t, os.MkdirAll(s.dir, 0o700))
	noError(t, os.MkdirAll(filepath.Join(dir, "attributes"), 0o700))

	t.Cleanup(func() {
		s.kill()
		noError(t, os.RemoveAll(dir))
	})
	s.start(t)

	return s
}

func (s *server) start(t *testing.T) {
	t.Helper()

	_ = os.Remove(s.socket) // of one that was killed

	s.cmd = exec.Command(binary, "--port", s.socket, "--access", accessKey, "--secret", secretKey, "--region", region, "--quiet", "--keep-alive",
		"posix", "--sidecar", filepath.Join(filepath.Dir(s.dir), "attributes"), s.dir)
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	s.cmd.Stderr = os.Stderr
	noError(t, s.cmd.Start())

	eventually(t, "the server to listen", func() bool {
		conn, err := s.dial(t.Context())
		if err != nil {
			return false
		}

		return conn.Close() == nil
	})
}

func (s *server) kill() {
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
}

func (s *server) dial(ctx context.Context) (net.Conn, error) {
	var d net.Dialer

	return d.DialContext(ctx, "unix", s.socket)
}

// binary is the server, which go builds once and keeps.
var binary string

func buildServer() error {
	out, err := exec.Command("go", "tool", "-n", "versitygw").Output()
	if err != nil {
		return fmt.Errorf("building versitygw: %w", err)
	}

	binary = strings.TrimSpace(string(out))

	return nil
}

func makeBucket(t *testing.T, endpoint, name string) {
	t.Helper()

	client := s3.New(s3.Options{
		Region: region, BaseEndpoint: aws.String(endpoint), UsePathStyle: true,
		Credentials: credentials.NewStaticCredentialsProvider(accessKey, secretKey, ""),
	})
	_, err := client.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: aws.String(name)})
	noError(t, err)
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()

	ticker := time.NewTicker(2 * time.Millisecond)
	defer ticker.Stop()

	for deadline := time.Now().Add(patience); !condition(); <-ticker.C {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain for %s", what)
		}
	}
}

func noError(t testing.TB, err error) {
	t.Helper()

	if err != nil {
		t.Fatal(err)
	}
}
