// Package linker_test checks that programs which use the library do not become larger than necessary.
package linker_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// If a program looks up a method by a name that is not constant, the linker keeps all exported methods of the whole
// program. See https://pkg.go.dev/reflect#Value.MethodByName.
func TestProgramsKeepNoMethodThatNobodyCalls(t *testing.T) {
	t.Parallel()

	program := filepath.Join(t.TempDir(), "program")
	run(t, "go", "build", "-ldflags=-w", "-o", program, "./program")

	symbols := run(t, "go", "tool", "nm", program)
	if !strings.Contains(symbols, "main.report.String") {
		t.Fatal("the program has no symbols to look for")
	}

	require.Equal(t, "unused method is kept", strings.Contains(symbols, "NobodyCallsThis"), false)
}

func run(t *testing.T, name string, args ...string) string {
	t.Helper()

	output, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, output)
	}

	return string(output)
}
