package servers

import (
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
)

// RabbitMQVersion is the environment variable that selects a RabbitMQ version from conda-forge, such as 4.2.5, instead of Debian's.
const RabbitMQVersion = "INBOX_TEST_RABBITMQ_VERSION"

const rabbitmqPackage = "rabbitmq-server"

// installRabbitMQ installs the version in [RabbitMQVersion], if that is set.
func installRabbitMQ(ctx context.Context, out io.Writer) error {
	if version := os.Getenv(RabbitMQVersion); version != "" {
		return installConda(ctx, out, rabbitmqPackage, version)
	}
	return nil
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
