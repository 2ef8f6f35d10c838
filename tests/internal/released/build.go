// Package released runs programs that are built against released commits of the library. It takes the commits from the git history,
// so a shallow clone is not enough.
package released

import (
	"context"
	"fmt"
	"os/exec"
	"sync"
)

// buildScript builds the program $3 inside the tree of commit $1. It uses today's versions of the dependencies, which are already
// in the build cache, and does not optimize the commit's own packages. The programs of a commit share its tree, and so its
// compiled packages. The side modules become part of the root module, so that a program can import them too.
const buildScript = `set -e
cd "$(git rev-parse --show-toplevel)"
tree=$(dirname "$2")/$1.src program=$(basename "$3")
mkdir -p "$tree"
git archive -o "$2.tar" "$1" -- . ':!tests' ':!docs'
tar -xf "$2.tar" -C "$tree" --exclude testdata --exclude '*/go.mod'
cp -R "$3" "$tree"
cat tests/go.sum >>"$tree/go.sum"
requires=$(go list -C "$3" -deps -f '{{with .Module}}-require={{.Path}}@{{.Version}}{{end}}' | grep -v watermill-inbox | sort -u)
cd "$tree"
export GOWORK=off
go mod edit $requires
go build -mod=mod -tags "$1" -gcflags='./...=-N -l -dwarf=false' -ldflags='-s -w' -o "$2" "./$program"`

// building is locked during a build, which may share its tree with another build.
var building sync.Mutex

// Build builds a program against a commit, which is also a build tag. The program's folder is relative to the repository. The path
// of the binary is absolute, and Build leaves other files beside it.
func Build(ctx context.Context, commit, program, binary string) error {
	building.Lock()
	defer building.Unlock()

	if output, err := exec.CommandContext(ctx, "sh", "-c", buildScript, "sh", commit, binary, program).CombinedOutput(); err != nil {
		return fmt.Errorf("building %s (a shallow clone needs git fetch --unshallow): %w\n%s", commit, err, output)
	}

	return nil
}

// BuildPublisher builds testdata/publisher against a commit with version 8 of the tables, which does not record whether outputs
// were published.
func BuildPublisher(ctx context.Context, binary string) error {
	return Build(ctx, "43e14983", "tests/internal/released/testdata/publisher", binary)
}

// suiteScript compiles today's suite $3 with the library and the side modules of commit $1.
const suiteScript = `set -e
cd "$(git rev-parse --show-toplevel)"
.ci/released "$1" "$2.src"
cd "$2.src"
GOWORK="$PWD/go.work" go test -c -vet=off -o "$2" "./$3"`

// BuildSuite builds the test binary of a suite against the last release, including its side modules. The paths are as for [Build].
func BuildSuite(ctx context.Context, suite, binary string) error {
	if output, err := exec.CommandContext(ctx, "sh", "-c", suiteScript, "sh", Latest, binary, suite).CombinedOutput(); err != nil {
		return fmt.Errorf("building %s against %s: %w\n%s", suite, Latest, err, output)
	}

	return nil
}
