// Package adoption_test checks the diff that opens the README, and the recipes of the guide for existing services. The
// program in shop/ has the diff applied. The tests compare it with the same program without the diff, on three brokers.
package adoption_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// readmeDiff returns the README's first diff. Its lines are not indented, and a line "@@" separates its hunks.
func readmeDiff(t *testing.T) string {
	t.Helper()

	readme, err := os.ReadFile("../../../README.md")
	require.OK(t, err)

	_, rest, found := strings.Cut(string(readme), "```diff\n")
	require.Equal(t, "the README has a diff", found, true)

	diff, _, _ := strings.Cut(rest, "```")

	return diff
}

// sideOf returns the code of a hunk without the lines that have the prefix.
func sideOf(hunk, without string) string {
	var code strings.Builder

	for line := range strings.Lines(hunk) {
		if !strings.HasPrefix(line, without) {
			code.WriteString(strings.TrimLeft(line, "+- \t"))
		}
	}

	return code.String()
}

// layout is the part of the shop's source that the README leaves out.
var layout = regexp.MustCompile(`\t| +//nolint.*`)

// revertDiff returns a flag with which the go command sees the shop as it was before the README's diff.
func revertDiff(t *testing.T) (flag string) {
	t.Helper()

	source, err := os.ReadFile("shop/main.go")
	require.OK(t, err)

	code := layout.ReplaceAllString(string(source), "")

	for hunk := range strings.SplitSeq(readmeDiff(t), "@@\n") {
		before, after := sideOf(hunk, "+"), sideOf(hunk, "-")
		require.Equal(t, "occurrences in shop/main.go of\n"+after, strings.Count(code, after), 1)
		code = strings.Replace(code, after, before, 1)
	}

	reverted := filepath.Join(t.TempDir(), "main.go")
	replace := inheritedOverlay(t)
	replace["shop/main.go"] = reverted

	overlay, err := json.Marshal(map[string]map[string]string{"Replace": replace})
	require.OK(t, err)
	require.OK(t, os.WriteFile(reverted, []byte(code), 0o600))
	require.OK(t, os.WriteFile(reverted+".json", overlay, 0o600))

	return "-overlay=" + reverted + ".json"
}

var overlayFlag = regexp.MustCompile(`'-overlay=([^']+)'`)

// inheritedOverlay returns the replacements that make test sets on the oldest Go. A second -overlay flag would drop them.
func inheritedOverlay(t *testing.T) map[string]string {
	t.Helper()

	overlay := struct{ Replace map[string]string }{Replace: map[string]string{}}

	if match := overlayFlag.FindStringSubmatch(os.Getenv("GOFLAGS")); match != nil {
		text, err := os.ReadFile(match[1])
		require.OK(t, err)
		require.OK(t, json.Unmarshal(text, &overlay))
	}

	return overlay.Replace
}

func runGo(t *testing.T, args ...string) string {
	t.Helper()

	output, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("go %v: %v\n%s", args, err, output)
	}

	return string(output)
}

func TestReadmeDiff_is_the_whole_change(t *testing.T) {
	t.Parallel()

	diff := "\n" + readmeDiff(t)
	if n := strings.Count(diff, "\n+") + strings.Count(diff, "\n-"); n > 10 {
		t.Errorf("the diff adds and removes %d lines, want at most 10", n)
	}

	for dependency := range strings.Lines(runGo(t, "list", "-deps", revertDiff(t), "./shop")) {
		if strings.Contains(dependency, "watermill-inbox") && !strings.Contains(dependency, "/adoption/shop") {
			t.Errorf("without the diff, the shop still imports %s", dependency)
		}
	}
}
