package servers

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
)

// NATSVersion is the environment variable that selects a NATS server version, such as 2.15.4, instead of Debian's.
const NATSVersion = "INBOX_TEST_NATS_VERSION"

// installNATS builds the version in [NATSVersion] from its Go module, unless the selected server is already there.
func installNATS(ctx context.Context, out io.Writer) error {
	path, err := natsPath()
	if err != nil {
		return err
	}
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	version := os.Getenv(NATSVersion)
	fmt.Fprintf(out, "building nats-server %s, about a minute\n", version)

	// The standard library has the flags of make test, which then finds it compiled. Optimising the server takes longer than it saves.
	return runQuietly(ctx, "env", "GOFLAGS=", "GOWORK=off", "CGO_ENABLED=0", "GOGC=400", "GOBIN="+filepath.Dir(path), "go", "install",
		"-gcflags=all=-dwarf=false", "-gcflags=github.com/nats-io/...=-dwarf=false -N -l", "-ldflags=-s -w", "github.com/nats-io/nats-server/v2@v"+version)
}

func natsPath() (string, error) {
	version := os.Getenv(NATSVersion)
	if version == "" {
		return exec.LookPath("nats-server")
	}
	cache, err := os.UserCacheDir()
	return filepath.Join(cache, "watermill-inbox-tests", "nats-server-"+version, "nats-server"), err
}
