package lesson

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"sync"
)

// executable leads to the running executable on Linux, even after its file has been replaced.
const executable = "/proc/self/exe"

// thisBuild returns a hash of the running executable, or "" if the program cannot be identified.
var thisBuild = sync.OnceValue(func() string {
	if !isInExecutable() {
		return ""
	}

	file, err := os.Open(executable)
	if err != nil {
		return ""
	}
	defer file.Close()

	hash := sha256.New()
	if _, err := io.Copy(hash, file); err != nil {
		return ""
	}

	return fmt.Sprintf("%.16x", hash.Sum(nil))
})

// awaitHash waits until thisBuild returns at once. If ctx ends first, the hashing goes on for later callers.
func awaitHash(ctx context.Context) error {
	hashed := make(chan string, 1)

	go func() { hashed <- thisBuild() }()

	select {
	case <-hashed:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("hashing the executable: %w", ctx.Err())
	}
}

// isInExecutable reports whether this code is mapped from the executable. Otherwise the executable is a loader, or the
// host of a shared library, and is the same for all builds.
func isInExecutable() bool {
	path, err := os.Readlink(executable)
	if err != nil {
		return false
	}

	mappings, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		return false
	}

	address, _, _, _ := runtime.Caller(0)

	for mapping := range strings.Lines(string(mappings)) {
		var start, end uintptr

		_, err := fmt.Sscanf(mapping, "%x-%x", &start, &end)
		if err == nil && start <= address && address < end {
			return strings.HasSuffix(mapping, " "+path+"\n")
		}
	}

	return false
}
