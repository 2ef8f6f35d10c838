//go:build release

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

const top = "../../.."

//nolint:paralleltest // strangers share the module cache, and clean it up
func TestStrangersCanUseMainFromAGitURL(t *testing.T) {
	newStrangerOnMain(t, cloneHead(t)).useEverything(t)
}

//nolint:paralleltest // strangers share the module cache, and clean it up
func TestEachExampleRunsFromACopy(t *testing.T) {
	repository := cloneHead(t)
	require.OK(t, pin(repository))

	s := newStrangerOnMain(t, repository)
	for _, m := range s.modules {
		if name, isExample := strings.CutPrefix(m.folder, "_examples/"); isExample {
			t.Run(name, func(t *testing.T) { s.runExample(t, m.folder) })
		}
	}
}

//nolint:paralleltest // strangers share the module cache, and clean it up
func TestStrangersCanUseARelease(t *testing.T) {
	repository := cloneHead(t)
	version := fmt.Sprintf("v0.0.0-test.%d", time.Now().UnixNano()) // no real release in the module cache has it

	require.ErrorNames(t, release(repository, version), "CHANGELOG.md", strings.TrimPrefix(version, "v"))
	appendTo(t, repository, "CHANGELOG.md", "\n## "+strings.TrimPrefix(version, "v")+" - today\n")
	require.ErrorNames(t, release(repository, version), "not committed", "CHANGELOG.md")
	require.OK(t, all(repository, []string{"commit", "--all", "--message", "Describe the release"}))
	require.OK(t, release(repository, version))
	require.OK(t, checkPins(repository))

	s := newStranger(t, repository, version)
	proxy := t.TempDir()
	_, err := download(repository, proxy, version, publishedPaths(s.modules))
	require.OK(t, err)

	s.env = append(s.env, "GOPROXY=file://"+proxy+"/cache/download,"+goEnv(t, "GOPROXY"))
	s.useEverything(t)

	found := s.run(t, filepath.Join(repository, "cmd", "inbox"), "env", "GOWORK=auto", "go", "list", "-f", "{{.Dir}}", root)
	require.Equal(t, "folder of the core in the workspace", found, repository+"\n")
}

func TestPinsFollowTheCodeThatUsersCompile(t *testing.T) {
	t.Parallel()

	repository := cloneHead(t)
	require.OK(t, pin(repository))

	appendTo(t, repository, "README.md", "\n")
	appendTo(t, repository, "event_test.go", "\n")
	appendTo(t, repository, "cmd/inbox/main.go", "\n") // no module requires the command
	require.OK(t, checkPins(repository))

	appendTo(t, repository, "inbox.go", "\n")
	appendTo(t, repository, "console/style.css", "\n")
	require.ErrorNames(t, checkPins(repository), "make pin", "inbox.go", "console/style.css")
	require.ErrorNames(t, pin(repository), "not committed")

	require.OK(t, all(repository, []string{"switch", "--create", "feature"}, []string{"commit", "--all", "--message", "Change"}))
	require.ErrorNames(t, pin(repository), "not on main")

	require.OK(t, all(repository, []string{"switch", "main"}, []string{"merge", "feature"}))
	require.OK(t, pin(repository))
	require.OK(t, checkPins(repository))

	require.OK(t, all(repository, []string{"restore", "--source=HEAD~1", "_examples/cqrs"}))
	require.ErrorNames(t, checkPins(repository), "make pin", "inbox.go")
	require.OK(t, all(repository, []string{"restore", "_examples/cqrs"}))

	require.OK(t, all(repository, []string{"reset", "--soft", "HEAD~2"}, []string{"commit", "--message", "Squash"}))
	require.ErrorNames(t, checkPins(repository), "rewritten")

	appendTo(t, repository, "metrics/go.mod", "replace "+root+" => ../\n")
	require.ErrorNames(t, checkPins(repository), "metrics/go.mod has a replace directive")
}

// cloneHead returns a repository whose only branch, main, is the checkout's HEAD. Uncommitted changes are not in it.
func cloneHead(t *testing.T) string {
	t.Helper()

	dir, err := filepath.EvalSymlinks(t.TempDir())
	require.OK(t, err)
	checkout, err := filepath.Abs(top)
	require.OK(t, err)

	require.OK(t, all(dir,
		[]string{"init"}, []string{"config", "user.name", "Test"}, []string{"config", "user.email", "test@example.com"},
		[]string{"fetch", "--tags", checkout, "HEAD"}, []string{"checkout", "-B", "main", "FETCH_HEAD"}))

	return dir
}

func appendTo(t *testing.T, repository, name, text string) {
	t.Helper()

	name = filepath.Join(repository, name)
	content, err := os.ReadFile(name)
	require.OK(t, err)
	require.OK(t, os.WriteFile(name, append(content, text...), 0o600))
}
