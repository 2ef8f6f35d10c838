package docs_test

import (
	"cmp"
	"go/ast"
	"go/doc/comment"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

const maxGodocWords = 200

// The comment of a function, method or type gives the contract, the default and the errors. It links to the manual for the rest.
func TestGodocIsShort(t *testing.T) {
	t.Parallel()

	for _, file := range publicFiles(t) {
		for _, c := range readGodoc(t, file) {
			if words := countWords(c.text); words > maxGodocWords {
				t.Errorf("%s: the comment of %s has %d words, want at most %d", file, c.name, words, maxGodocWords)
			}
		}
	}
}

func TestGodocIsCountedWithoutCodeAndLinkDefinitions(t *testing.T) {
	t.Parallel()

	const text = "Run starts. See [the manual].\n\n\terr := Run()\n\n[the manual]: https://example.com/manual\n"

	require.Equal(t, "words", countWords(text), 5)
}

type godoc struct{ name, text string }

// readGodoc returns the comments of a file's exported functions, methods and types.
func readGodoc(t testing.TB, file string) (comments []godoc) {
	t.Helper()

	parsed, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, file), nil, parser.ParseComments)
	require.OK(t, err)

	ast.FileExports(parsed)

	for _, declaration := range parsed.Decls {
		switch d := declaration.(type) {
		case *ast.FuncDecl:
			comments = append(comments, godoc{d.Name.Name, d.Doc.Text()})
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				if declared, ok := spec.(*ast.TypeSpec); ok {
					text := cmp.Or(declared.Doc, d.Doc).Text() // only a type in a group has its own comment
					comments = append(comments, godoc{declared.Name.Name, text})
				}
			}
		}
	}

	return comments
}

// countWords counts the words of a doc comment, except those in code blocks and link definitions.
func countWords(text string) int {
	parsed := new(comment.Parser).Parse(text)
	parsed.Links = nil
	parsed.Content = slices.DeleteFunc(parsed.Content, func(block comment.Block) bool {
		_, isCode := block.(*comment.Code)

		return isCode
	})

	return len(strings.Fields(string(new(comment.Printer).Text(parsed))))
}
