//go:build release

package main

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// stranger uses one version of the modules outside the checkout.
//
// It shares the developer's module cache and GOFLAGS, because both are part of the keys in the build cache. Otherwise
// every dependency would be compiled again.
type stranger struct {
	repository string
	version    string
	modules    []module
	env        []string
}

func newStranger(t *testing.T, repository, version string) stranger {
	t.Helper()

	modules, err := readModules(repository)
	require.OK(t, err)

	s := stranger{repository: repository, version: version, modules: modules}
	s.env = append(os.Environ(), "GOWORK=off", "GONOSUMDB="+root, "GOFLAGS="+goEnv(t, "GOFLAGS")+" -modcacherw")

	// Unpublished versions must not stay in the module cache.
	cache := goEnv(t, "GOMODCACHE")
	before := s.cachedFiles(t, cache)

	t.Cleanup(func() {
		for _, name := range s.cachedFiles(t, cache) {
			if !slices.Contains(before, name) {
				require.OK(t, os.RemoveAll(name))
			}
		}
	})

	return s
}

// newStrangerOnMain gets the modules from a git URL.
func newStrangerOnMain(t *testing.T, repository string) stranger {
	t.Helper()

	s := newStranger(t, repository, "main")
	s.env = append(s.env, "GONOPROXY="+root)
	s.env = append(s.env, redirectGit(repository)...)

	return s
}

// cachedFiles returns the entries of the module cache that come from this repository.
func (s stranger) cachedFiles(t *testing.T, cache string) (names []string) {
	t.Helper()

	patterns := []string{fmt.Sprintf("cache/vcs/%x*", sha256.Sum256([]byte("git3:https://"+root)))}
	for _, path := range publishedPaths(s.modules) {
		patterns = append(patterns, path+"@*", "cache/download/"+path+"/@v/*")
	}

	for _, pattern := range patterns {
		found, err := filepath.Glob(filepath.Join(cache, pattern))
		require.OK(t, err)

		names = append(names, found...)
	}

	return names
}

// useEverything runs its steps one after another, so that each step finds the packages of the earlier steps compiled.
func (s stranger) useEverything(t *testing.T) {
	t.Helper()

	t.Run("README", s.runReadmeProgram)
	t.Run("both modes on MySQL", s.runBothModes)

	for _, m := range s.modules {
		switch path := m.Module.Mod.Path; {
		case m.isForTests(), path == root:
		case path == root+"/cmd/inbox":
			t.Run(m.folder, s.installCommand)
		case isOwn(path):
			t.Run(m.folder, func(t *testing.T) { s.importLibrary(t, path) })
		default:
			t.Run(m.folder, func(t *testing.T) { s.copyExample(t, m.folder) })
		}
	}
}

func (s stranger) runReadmeProgram(t *testing.T) {
	dir := s.newProject(t, programIn(t, "README.md"), root+"@"+s.version, inWorkspace(t, "modernc.org/sqlite"))

	for range 2 {
		require.Equal(t, "output", s.run(t, dir, "go", "run", "."), "delivered 3 times, charged 1\n")
	}
}

func (s stranger) runBothModes(t *testing.T) {
	source, err := os.ReadFile("testdata/bothmodes/main.go")
	require.OK(t, err)

	db := testdb.Open(t, testdb.MySQL)
	db.EffectsTable(t)

	dir := s.newProject(t, source, root+"@"+s.version, inWorkspace(t, "github.com/go-sql-driver/mysql"), inWorkspace(t, "golang.org/x/sync"))
	s.run(t, dir, "go", "run", ".", db.DSN)
	db.RequireOnce(t, "direct", "stored")
}

func (s stranger) installCommand(t *testing.T) {
	dir := t.TempDir()
	s.run(t, dir, "env", "GOBIN="+dir, "go", "install", "-ldflags=-s -w", root+"/cmd/inbox@"+s.version)

	database := filepath.Join(dir, "shop.db")
	require.OK(t, os.WriteFile(database, nil, 0o600))
	s.run(t, dir, "./inbox", "migrate", "--dsn", "sqlite:"+database)
	s.run(t, dir, "./inbox", "status", "--dsn", "sqlite:"+database)
	s.run(t, dir, "sh", "-c", "./inbox archive search nowhere://x --id=e1 2>&1 | grep 'azblob, file, gs, s3'") // the linked bucket drivers
}

// importLibrary requests only the library, so the core comes at the version that the library requires.
func (s stranger) importLibrary(t *testing.T, path string) {
	t.Helper()

	source := fmt.Appendf(nil, "package main\n\nimport _ %q\n\nfunc main() {}\n", path)
	s.run(t, s.newProject(t, source, path+"@"+s.version), "go", "run", ".")
}

func (s stranger) copyOf(t *testing.T, folder string) (dir string) {
	t.Helper()

	dir = t.TempDir()
	require.OK(t, os.CopyFS(dir, os.DirFS(filepath.Join(s.repository, folder))))

	return dir
}

func (s stranger) copyExample(t *testing.T, folder string) {
	t.Helper()

	dir := s.copyOf(t, folder)

	switch filepath.Base(folder) {
	case "basic":
		s.run(t, dir, "env", "DATABASE_URL=", "BROKER_URL=", "go", "run", ".")
	case "service":
		s.run(t, dir, "go", "test", "-vet=off", "-exec=true", ".") // compiles the tests too
	default:
		s.run(t, dir, "go", "list", "-deps", "-test", "./...") // verifies go.mod and go.sum without compiling
	}
}

// runExample runs a copied example through its tests, which check the program's results.
func (s stranger) runExample(t *testing.T, folder string) {
	t.Helper()

	args := []string{"test", "-vet=off", "./..."}
	if filepath.Base(folder) == "monitoring" { // checks itself, and needs a file of another module
		rules := filepath.Join(s.repository, "metrics/alerts/rules.yml")
		args = []string{"run", ".", "-db", servers.Addr(t, "postgres"), "-rules", rules}
	}

	s.run(t, s.copyOf(t, folder), "go", args...)
}

func (s stranger) newProject(t *testing.T, source []byte, requirements ...string) (dir string) {
	t.Helper()

	dir = t.TempDir()
	require.OK(t, os.WriteFile(filepath.Join(dir, "main.go"), source, 0o600))
	s.run(t, dir, "go", "mod", "init", "shop")
	s.run(t, dir, "go", append([]string{"get", "."}, requirements...)...)

	return dir
}

func (s stranger) run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()

	var problems strings.Builder

	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = dir, s.env, &problems

	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s%s", name, strings.Join(args, " "), err, output, problems.String())
	}

	return string(output)
}

var program = regexp.MustCompile("(?ms)^```go\n(package main\n.*?)^```$")

// programIn returns the program that a page shows.
func programIn(t *testing.T, page string) []byte {
	t.Helper()

	text, err := os.ReadFile(filepath.Join(top, page))
	require.OK(t, err)

	found := program.FindSubmatch(text)
	if found == nil {
		t.Fatalf("%s has no program", page)
	}

	return found[1]
}

// inWorkspace returns path@version for the version that the workspace has already compiled.
func inWorkspace(t *testing.T, path string) string {
	t.Helper()

	version, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Version}}", path).Output()
	require.OK(t, err)

	return path + "@" + strings.TrimSpace(string(version))
}

func goEnv(t *testing.T, name string) string {
	t.Helper()

	value, err := exec.CommandContext(t.Context(), "go", "env", name).Output()
	require.OK(t, err)

	return strings.TrimSpace(string(value))
}
