//go:build release

package compatibility_test

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"strings"
	"sync"
	"testing"

	"golang.org/x/tools/go/packages"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// checker type-checks this project's packages from source, and imports all other packages from the build cache. Compiling
// every revision would take many times as long.
type checker struct {
	files    *token.FileSet
	compiled types.Importer
	checked  map[string]*types.Package
}

// typeCheck returns the packages of the modules in the folders. It fails the test if a package would not compile.
func typeCheck(t *testing.T, tree, workspace string, folders []string) (found []*types.Package) {
	t.Helper()

	listed, err := packages.Load(&packages.Config{
		Context: t.Context(), Dir: tree, Env: append(os.Environ(), "GOWORK="+workspace),
		Mode: packages.NeedName | packages.NeedFiles | packages.NeedImports | packages.NeedDeps | packages.NeedEmbedFiles,
	}, packagePatterns(folders)...)
	require.OK(t, err)
	require.Equal(t, "errors in packages", packages.PrintErrors(listed), 0)

	var (
		own     []*packages.Package
		foreign []string
	)

	for p := range packages.Postorder(listed) {
		if strings.HasPrefix(p.PkgPath, root) {
			own = append(own, p)
		} else {
			foreign = append(foreign, p.PkgPath)
		}
	}

	c := checker{files: token.NewFileSet(), checked: make(map[string]*types.Package)}
	c.compiled = importer.ForCompiler(c.files, "gc", exportData(t, tree, workspace, foreign))

	for _, p := range own {
		c.check(t, p)
	}

	for _, p := range listed {
		found = append(found, c.checked[p.PkgPath])
	}

	return found
}

// compiling keeps parallel tests from compiling the same dependencies at the same time.
var compiling sync.Mutex

// exportData compiles the packages with these paths, and returns a function that opens their export data.
func exportData(t *testing.T, tree, workspace string, paths []string) importer.Lookup {
	t.Helper()

	compiling.Lock()
	defer compiling.Unlock()

	list := append([]string{"GOWORK=" + workspace, "go", "list", "-export", "-f", "{{.ImportPath}} {{.Export}}"}, paths...)
	files := make(map[string]string)

	for line := range strings.Lines(run(t, tree, "env", list...)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[path] = file
	}

	return func(path string) (io.ReadCloser, error) { return os.Open(files[path]) }
}

// check type-checks a package whose own imports are checked already. The only error that it accepts is a name of the
// bridge that is gone, and that has an upgrade step in the changelog.
func (c checker) check(t *testing.T, p *packages.Package) {
	t.Helper()

	var (
		files = make([]*ast.File, len(p.GoFiles))
		err   error
	)

	for i, name := range p.GoFiles {
		files[i], err = parser.ParseFile(c.files, name, nil, parser.SkipObjectResolution)
		require.OK(t, err)
	}

	config := types.Config{Importer: c, Error: func(err error) {
		_, name, lacksBridge := strings.Cut(err.Error(), ": undefined: bridge.")
		if !lacksBridge || !hasUpgradeStep(t, "bridge."+name) {
			t.Error(err)
		}
	}}
	c.checked[p.PkgPath], _ = config.Check(p.PkgPath, c.files, files, nil) // config.Error has seen every error
}

// Import implements [types.Importer].
func (c checker) Import(path string) (*types.Package, error) {
	if p, ok := c.checked[path]; ok {
		return p, nil
	}

	return c.compiled.Import(path)
}
