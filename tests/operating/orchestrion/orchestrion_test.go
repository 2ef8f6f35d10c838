// Package orchestrion_test checks the library under Datadog's compiler, Orchestrion, which adds a tracer to each pool
// that a program or one of its dependencies opens (orchestrion 511). An overlay for the go command takes its place.
package orchestrion_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const (
	root      = "../../.."
	directive = "//orchestrion:ignore"
)

// opensPool matches the functions that open a pool or a connection.
var opensPool = regexp.MustCompile(`^(sqlx?\.(Must)?(Open|Connect)|pgxpool\.New|pgx\.Connect|stdlib\.Open)`)

func TestTheCompilerTracesOnlyTheUsersPool(t *testing.T) {
	t.Parallel()

	var traced []string

	for _, file := range parseLibrary(t) {
		for _, call := range file.tracedCalls() {
			traced = append(traced, file.path+": "+types.ExprString(call))
		}
	}

	require.Equal(t, "calls without "+directive, traced, []string{"pgxinbox/connector.go: sql.OpenDB(Pipelined(c))"})
}

func TestACompiledServiceKeepsTheWritesOfItsRequests(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "beside a handler that fails", func(t *testing.T, db *testdb.DB) {
		service := exec.CommandContext(t.Context(), "go", "run", "-overlay", writeOverlay(t), "./service", db.DSN, db.Schema)
		service.Stderr = t.Output()

		output, err := service.Output()
		require.OK(t, err)
		require.Equal(t, "the output", string(output), "*tracedriver.Conn\n10 answered\n")
		require.Equal(t, "the rows", db.Effects(t), map[string]int{"request": 10})
	})
}

// source is a Go file of the library. Its path is relative to the repository.
type source struct {
	*ast.File

	path      string
	positions *token.FileSet
}

// parseLibrary returns the files that a service can import. The command line opens only the user's pool.
func parseLibrary(t *testing.T) (files []source) {
	t.Helper()

	skipped := []string{".git", "_examples", "bin", "cmd", "docs", "testdata", "tests"}

	require.OK(t, fs.WalkDir(os.DirFS(root), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains(skipped, entry.Name()):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}

		file := source{path: path, positions: token.NewFileSet()}
		file.File, err = parser.ParseFile(file.positions, filepath.Join(root, path), nil, parser.ParseComments)
		files = append(files, file)

		return err
	}))

	return files
}

// tracedCalls returns the calls that open a pool, and lack the directive on the line above.
func (s source) tracedCalls() (calls []*ast.CallExpr) {
	line := func(node ast.Node) int { return s.positions.Position(node.Pos()).Line }
	ignoredLines := make(map[int]bool)

	for _, group := range s.Comments {
		for _, comment := range group.List {
			ignoredLines[line(comment)+1] = strings.Fields(comment.Text)[0] == directive
		}
	}

	for node := range ast.Preorder(s.File) {
		call, ok := node.(*ast.CallExpr)
		if ok && opensPool.MatchString(types.ExprString(call.Fun)) && !ignoredLines[line(call)] {
			calls = append(calls, call)
		}
	}

	return calls
}

// wrapConnectors puts tracedriver.Wrap around the argument of each traced sql.OpenDB, and reports whether there is any.
func (s source) wrapConnectors() (changed bool) {
	for _, call := range s.tracedCalls() {
		if types.ExprString(call.Fun) == "sql.OpenDB" {
			call.Args = []ast.Expr{&ast.CallExpr{Fun: ast.NewIdent("tracedriver.Wrap"), Args: call.Args}}
			changed = true
		}
	}

	if changed {
		path := &ast.BasicLit{Kind: token.STRING, Value: strconv.Quote("github.com/watermill-inbox/inbox/internal/tracedriver")}
		imports := s.Decls[0].(*ast.GenDecl)
		imports.Specs = append(imports.Specs, &ast.ImportSpec{Path: path})
	}

	return changed
}

// writeOverlay returns the path of an overlay that adds the package tracedriver to the core, and wraps the connectors.
func writeOverlay(t *testing.T) string {
	t.Helper()

	dir := t.TempDir()
	replace := map[string]string{
		filepath.Join(root, "internal/tracedriver/tracedriver.go"): filepath.Join(root, "tests/internal/tracedriver/tracedriver.go"),
	}

	for i, file := range parseLibrary(t) {
		if !file.wrapConnectors() {
			continue
		}

		var text bytes.Buffer

		rewritten := filepath.Join(dir, fmt.Sprintf("%d.go", i))
		require.OK(t, format.Node(&text, file.positions, file.File))
		require.OK(t, os.WriteFile(rewritten, text.Bytes(), 0o600))

		replace[filepath.Join(root, file.path)] = rewritten
	}

	overlay, err := json.Marshal(struct{ Replace map[string]string }{replace})
	require.OK(t, err)

	path := filepath.Join(dir, "overlay.json")
	require.OK(t, os.WriteFile(path, overlay, 0o600))

	return path
}
