package docs_test

import (
	"flag"
	"fmt"
	"go/doc"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

var renewIndex = flag.Bool("renew-index", false, "write tests/INDEX.md from the packages' comments")

const indexHeader = `<!-- Generated from the packages' comments by make docs_index. Do not edit. -->

# Index of the tests

This page has the first sentence of each package with tests. Add a new test to the package whose sentence fits, as [the README](README.md#where-a-test-belongs) explains.

| Package | Subject |
|---|---|
`

func TestTheIndexOfTheTestsIsCurrent(t *testing.T) {
	t.Parallel()

	var want strings.Builder

	want.WriteString(indexHeader)

	for _, folder := range foldersWithTests(t) {
		fmt.Fprintf(&want, "| [`%s`](%[1]s) | %s |\n", folder, subjectOf(t, folder))
	}

	file := filepath.Join(root, "tests", "INDEX.md")
	if *renewIndex {
		require.OK(t, os.WriteFile(file, []byte(want.String()), 0o644))
	}

	got, err := os.ReadFile(file)
	require.OK(t, err)

	if string(got) != want.String() {
		t.Error("tests/INDEX.md is out of date; run make docs_index")
	}
}

// foldersWithTests returns the folders below tests that have a test file, in order.
func foldersWithTests(t *testing.T) (folders []string) {
	t.Helper()

	tests := os.DirFS(filepath.Join(root, "tests"))

	require.OK(t, fs.WalkDir(tests, ".", func(folder string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}

		if entry.Name() == "testdata" {
			return fs.SkipDir
		}

		files, err := fs.Glob(tests, path.Join(folder, "*_test.go"))
		if len(files) > 0 {
			folders = append(folders, folder)
		}

		return err
	}))

	return folders
}

// subjectOf returns the first sentence of a package's comment, without the package's name.
func subjectOf(t *testing.T, folder string) string {
	t.Helper()

	files, err := filepath.Glob(filepath.Join(root, "tests", folder, "*.go"))
	require.OK(t, err)

	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments|parser.PackageClauseOnly)
		require.OK(t, err)

		if sentence := new(doc.Package).Synopsis(file.Doc.Text()); sentence != "" {
			subject := strings.TrimPrefix(sentence, "Package "+file.Name.Name+" ")

			return strings.ToUpper(subject[:1]) + subject[1:]
		}
	}

	t.Errorf("tests/%s has no package comment", folder)

	return ""
}
