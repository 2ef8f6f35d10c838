package servers

import (
	"context"
	_ "embed"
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
var adaptRabbitMQ string

// installRabbitMQ installs the version in [RabbitMQVersion], if that is set.
func installRabbitMQ(ctx context.Context, out io.Writer) error {
	version := os.Getenv(RabbitMQVersion)
	if version == "" {
		return nil
	}
	suite, ok := rabbitmqSuites[version]
	if !ok {
		return installConda(ctx, out, rabbitmqPackage, version)
	}
	prefix, err := condaPrefix(rabbitmqPackage, version)
	if err != nil {
		return err
	}
	return unpackFromDebian(ctx, out, suite, rabbitmqPackage+"="+version+".*", prefix, adaptRabbitMQ)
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
