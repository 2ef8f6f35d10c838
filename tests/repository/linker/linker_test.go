//go:build linux

// Package linker_test checks that programs which use the library do not become larger than necessary.
package linker_test

import (
	"debug/elf"
	"os"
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

	symbols := symbolsOf(t, program)
	if !strings.Contains(symbols, "main.report.String") {
		t.Fatal("the program has no symbols to look for")
	}

	require.Equal(t, "unused method is kept", strings.Contains(symbols, "NobodyCallsThis"), false)
}

// The linker keeps the subscribers' code, about half a megabyte, as soon as an *Inbox can reach an interface.
func TestAProgramWithoutASubscriberLacksItsCode(t *testing.T) {
	t.Parallel()

	program := filepath.Join(t.TempDir(), "after")
	run(t, "go", "build", "-race=false", "-ldflags=-w", "-o", program, "./after")

	symbols := symbolsOf(t, program)
	require.Equal(t, "the program has the workers' package", strings.Contains(symbols, "internal/worker."), true)
	require.Equal(t, "the program can subscribe", strings.Contains(symbols, "worker.(*subscriber).Subscribe"), false)
}

// The README says "about 5 MB". If this test fails, measure again as docs/performance.md says.
func TestTheLibraryAddsAboutFiveMegabytes(t *testing.T) {
	t.Parallel()

	dir := t.TempDir()
	run(t, "go", "build", "-race=false", "-ldflags=-s -w", "-o", dir, "./before", "./after")

	megabytes := func(name string) float64 {
		info, err := os.Stat(filepath.Join(dir, name))
		require.OK(t, err)

		return float64(info.Size()) / 1e6
	}

	if added := megabytes("after") - megabytes("before"); added < 4 || added > 6 {
		t.Errorf("the library adds %.1f MB to a stripped binary", added)
	}
}

// symbolsOf returns the names of a program's symbols, one on each line. `go tool nm` would first have to be compiled.
func symbolsOf(t *testing.T, program string) string {
	t.Helper()

	file, err := elf.Open(program)
	require.OK(t, err)

	defer func() { require.OK(t, file.Close()) }()

	symbols, err := file.Symbols()
	require.OK(t, err)

	var names strings.Builder
	for _, symbol := range symbols {
		names.WriteString(symbol.Name + "\n")
	}

	return names.String()
}

func run(t *testing.T, name string, args ...string) {
	t.Helper()

	output, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, output)
	}
}
