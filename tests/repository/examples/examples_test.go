//go:build unix

// Package examples_test runs the documented command of each example that needs no server.
package examples_test

import (
	"bufio"
	"go/parser"
	"go/token"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

const examples = "../../../_examples"

var (
	row            = regexp.MustCompile(`(?m)^\| \[([\w-]+)\]\S+ \|[^|]+\| ([^|]+) \|`)
	claimsNoServer = regexp.MustCompile(`(?i)needs only Go|needs no server|without servers|nothing has to be installed`)
	commandLine    = regexp.MustCompile(`(?m)^\t(go (?:run|test) [^\[\n]*)`) // up to the optional flags
)

func TestTheDocumentedCommandsNeedNoServer(t *testing.T) {
	t.Parallel()

	table, err := os.ReadFile(filepath.Join(examples, "README.md"))
	require.OK(t, err)

	modules, err := filepath.Glob(filepath.Join(examples, "*", "go.mod"))
	require.OK(t, err)

	rows := row.FindAllStringSubmatch(string(table), -1)
	require.Equal(t, "rows in the table of examples", len(rows), len(modules))

	for _, cells := range rows {
		name, needs := cells[1], cells[2]

		comment := packageComment(t, name)
		if needs != "nothing" && !claimsNoServer.MatchString(comment) {
			continue
		}

		t.Run(name, func(t *testing.T) {
			t.Parallel()

			documented := commandLine.FindStringSubmatch(comment)
			if documented == nil {
				t.Fatal("the package comment has no command")
			}

			if needs == "a browser" {
				requireAPage(t, withoutServers(t, name, documented[1]+" -listen 127.0.0.1:0"))

				return
			}

			output, err := withoutServers(t, name, documented[1]).CombinedOutput()
			if err != nil || strings.Contains(string(output), "no tests to run") {
				t.Fatalf("%s: %v\n%s", documented[1], err, output)
			}
		})
	}
}

func packageComment(t *testing.T, example string) (comment string) {
	t.Helper()

	paths, err := filepath.Glob(filepath.Join(examples, example, "*.go"))
	require.OK(t, err)

	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.PackageClauseOnly|parser.ParseComments)
		require.OK(t, err)

		comment += file.Doc.Text()
	}

	return comment
}

// withoutServers prepares a command in an example's folder, without the variables that name servers.
func withoutServers(t *testing.T, example, line string) *exec.Cmd {
	t.Helper()

	words := strings.Fields(line)
	cmd := exec.CommandContext(t.Context(), words[0], words[1:]...)
	cmd.Dir = filepath.Join(examples, example)
	cmd.Env = slices.DeleteFunc(cmd.Environ(), regexp.MustCompile(`^(INBOX_\w+|DATABASE_URL|BROKER_URL)=`).MatchString)
	cmd.Env = append(cmd.Env, "GOFLAGS="+os.Getenv("GOFLAGS")+" -vet=off") // vet would analyse every dependency; the linter runs it

	// Like Ctrl-C, the signal must reach the program that `go run` has started.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }

	return cmd
}

// requireAPage starts a program that prints its address, and loads that page.
func requireAPage(t *testing.T, cmd *exec.Cmd) {
	t.Helper()

	cmd.Stderr = t.Output()

	stdout, err := cmd.StdoutPipe()
	require.OK(t, err)
	require.OK(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test interrupts the program

	line, err := bufio.NewReader(stdout).ReadString('\n')
	require.OK(t, err)

	response, err := http.Get(regexp.MustCompile(`http://\S+`).FindString(line))
	require.OK(t, err)
	require.OK(t, response.Body.Close())
	require.Equal(t, "status", response.StatusCode, http.StatusOK)
}
