// Package adoption_test checks the diff that opens the README, and the recipes of the guide for existing services. The
// service in _examples/basic has the diff applied. The tests run it with and without the diff, on three brokers.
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

const (
	readmePage = "README.md"
	guidePage  = "docs/getting-started.md"
)

func readPage(t *testing.T, page string) string {
	t.Helper()

	text, err := os.ReadFile("../../../" + page)
	require.OK(t, err)

	return string(text)
}

// wiring is a call of AddMiddleware in the README or the guide.
type wiring struct {
	name    string
	page    string
	pattern string // finds the call's line and its arguments
	before  string // the service's call before it has the inbox
}

var (
	ordinary        = wiring{name: "ordinary", page: readmePage, pattern: `\n\+(router\.AddMiddleware\((.*)\).*\n)`}
	withPoisonQueue = wiring{
		name: "with a poison queue", page: guidePage, pattern: `\n(router\.AddMiddleware\((.*poisonQueue.*)\)\n)`,
		before: "router.AddMiddleware(uncancelled(poisonQueue), retry.Middleware, timeout)\n",
	}
)

func (w wiring) call(t *testing.T) (line string, middlewares []string) {
	t.Helper()

	match := regexp.MustCompile(w.pattern).FindStringSubmatch(readPage(t, w.page))
	if match == nil {
		t.Fatalf("%s lacks the wiring %q", w.page, w.name)
	}

	return match[1], strings.Split(match[2], ", ")
}

// readmeDiff returns the README's diff. Its lines are not indented, and a line "@@" separates its hunks.
func readmeDiff(t *testing.T) string {
	t.Helper()

	_, rest, found := strings.Cut(readPage(t, readmePage), "```diff\n")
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

const (
	example     = "../../../_examples/basic/"
	afterWiring = "h := handlers{" // in its service.go
)

// readmeService returns the example's service.go as the README shows it: not indented, and always on PostgreSQL.
func readmeService(t *testing.T, w wiring) string {
	t.Helper()

	source, err := os.ReadFile(example + "service.go")
	require.OK(t, err)

	examples, _ := withPoisonQueue.call(t)
	wanted, _ := w.call(t)
	require.Equal(t, "occurrences in the example's service.go of "+examples, strings.Count(string(source), examples), 1)

	return strings.NewReplacer(
		examples, wanted,
		afterWiring, "_, _, _ = poisonQueue, retry, timeout\n"+afterWiring,
		"\t", "",
		`"log"`, `"log"; "os"`,
		"env.driver, env.dsn", `"postgres", os.Getenv("DATABASE_URL")`,
		"env.dialect", "inbox.Postgres",
		`topic("poison")`, `"poison"`,
	).Replace(string(source))
}

// revertDiff returns service.go as it was before the README's diff.
func revertDiff(t *testing.T, w wiring) string {
	t.Helper()

	code := readmeService(t, ordinary)

	for hunk := range strings.SplitSeq(readmeDiff(t), "@@\n") {
		after := sideOf(hunk, "-")
		require.Equal(t, "occurrences in the example's service.go of\n"+after, strings.Count(code, after), 1)
		code = strings.Replace(code, after, sideOf(hunk, "+"), 1)
	}

	return strings.Replace(code, afterWiring, w.before+afterWiring, 1)
}

// overlayShop returns a flag that adds the example's service to testdata/shop, with code as its service.go. The
// example's other files import all broker presets, which would only lengthen the build.
func overlayShop(t *testing.T, code string) (flag string) {
	t.Helper()

	service := filepath.Join(t.TempDir(), "service.go")
	replace := map[string]string{"testdata/shop/service.go": service}

	for _, name := range []string{"buses.go", "handlers.go", "repository.go"} {
		replace["testdata/shop/"+name] = example + name
	}

	overlay, err := json.Marshal(map[string]map[string]string{"Replace": replace})
	require.OK(t, err)
	require.OK(t, os.WriteFile(service, []byte(code), 0o600))
	require.OK(t, os.WriteFile(service+".json", overlay, 0o600))

	return "-overlay=" + service + ".json"
}

func runGo(t *testing.T, args ...string) string {
	t.Helper()

	output, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("go %v: %v\n%s", args, err, output)
	}

	return string(output)
}

func TestReadmeDiffIsTheWholeChange(t *testing.T) {
	t.Parallel()

	diff := "\n" + readmeDiff(t)
	if n := strings.Count(diff, "\n+") + strings.Count(diff, "\n-"); n > 10 {
		t.Errorf("the diff adds and removes %d lines, want at most 10", n)
	}

	dependencies := runGo(t, "list", "-deps", overlayShop(t, revertDiff(t, ordinary)), "./testdata/shop")
	for dependency := range strings.Lines(dependencies) {
		if strings.Contains(dependency, "watermill-inbox") && !strings.Contains(dependency, "/adoption/") {
			t.Errorf("without the diff, the shop still imports %s", dependency)
		}
	}
}
