package servers

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
)

// RabbitMQVersion is the environment variable that selects a RabbitMQ version instead of the machine's own: a version from
// conda-forge, such as 4.2.5, or a key of rabbitmqSuites.
const RabbitMQVersion = "INBOX_TEST_RABBITMQ_VERSION"

const rabbitmqPackage = "rabbitmq-server"

// rabbitmqSuites names the Debian release that has a series of RabbitMQ which conda-forge lacks.
var rabbitmqSuites = map[string]string{"4.3": "sid"}

//go:embed rabbitmq_debian.sh
var rabbitmqUnpackScript string

// installRabbitMQ installs the version in [RabbitMQVersion], if that is set.
func installRabbitMQ(ctx context.Context, out io.Writer) error {
	version := os.Getenv(RabbitMQVersion)
	if version == "" {
		return nil
	}
	if suite, ok := rabbitmqSuites[version]; ok {
		return unpackRabbitMQ(ctx, out, suite, version)
	}
	return installConda(ctx, out, rabbitmqPackage, version)
}

// unpackRabbitMQ unpacks a Debian release's server where [installConda] would install it, unless it is already there.
func unpackRabbitMQ(ctx context.Context, out io.Writer, suite, version string) error {
	dir, err := condaPrefix(rabbitmqPackage, version)
	if err != nil {
		return err
	}
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	fmt.Fprintf(out, "downloading RabbitMQ %s from Debian %s, up to a minute\n", version, suite)

	if _, err := os.Stat("/usr/share/keyrings/debian-archive-keyring.gpg"); err != nil { // as on Ubuntu
		if err := installDebian(ctx, []string{"debian-archive-keyring"}); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	return runQuietly(ctx, "sh", "-c", rabbitmqUnpackScript, "rabbitmq_debian.sh", suite, version, dir)
}

// rabbitmqPrograms returns the server's start script, and the port mapper of the Erlang installation that belongs to it.
func rabbitmqPrograms() (script, epmd string, err error) {
	version := os.Getenv(RabbitMQVersion)
	if version == "" {
		epmd, err = exec.LookPath("epmd")
		return rabbitmqScript, epmd, err
	}
	prefix, err := condaPrefix(rabbitmqPackage, version)
	return filepath.Join(prefix, "lib", "rabbitmq", "sbin", "rabbitmq-server"), filepath.Join(prefix, "bin", "epmd"), err
}
