// Package docs_test checks the documentation: links work, code compiles, names exist, and advice has a test.
// It needs no server.
package docs_test

import (
	"bytes"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"testing"

	"github.com/yuin/goldmark/v2/ast"
	"github.com/yuin/goldmark/v2/extension"
	"github.com/yuin/goldmark/v2/parser"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// root is the folder of the repository.
const root = "../../.."

// page is a Markdown file. Its path is relative to the repository.
type page struct {
	path   string
	source []byte
	doc    ast.Node
}

var gfm = parser.New(parser.WithExtensions(extension.NewTableParser()))

func newPage(path string, source []byte) *page {
	return &page{path, source, gfm.Parse(source)}
}

// readPages reads all files that match the patterns. Each pattern must match at least one.
func readPages(t testing.TB, patterns ...string) (pages []*page) {
	t.Helper()

	for _, pattern := range patterns {
		files, err := filepath.Glob(filepath.Join(root, pattern))
		require.OK(t, err)

		if len(files) == 0 {
			t.Fatalf("no file is like %s", pattern)
		}

		for _, file := range files {
			source, err := os.ReadFile(file)
			require.OK(t, err)

			pages = append(pages, newPage(path.Join(path.Dir(pattern), filepath.Base(file)), source))
		}
	}

	return pages
}

// readChapters reads the pages for users.
func readChapters(t testing.TB) []*page {
	t.Helper()

	return readPages(t, "README.md", "docs/*.md")
}

// each calls fn for every node of type N.
func each[N ast.Node](p *page, fn func(n N)) {
	_ = ast.Walk(p.doc, func(n ast.Node, entering bool) (ast.WalkStatus, error) {
		if n, ok := n.(N); ok && entering {
			fn(n)
		}

		return ast.WalkContinue, nil
	})
}

// text returns a node's text, without its markup.
func (p *page) text(n ast.Node) string {
	var b bytes.Buffer

	_ = ast.Walk(n, func(n ast.Node, entering bool) (ast.WalkStatus, error) {
		switch n := n.(type) {
		case *ast.Text:
			if entering {
				b.WriteString(n.Value.Value(p.source))

				if n.SoftLineBreak() || n.HardLineBreak() {
					b.WriteByte(' ')
				}
			}
		case *ast.CodeSpan:
			if entering {
				b.WriteString(n.Value.Value(p.source))
			}
		}

		return ast.WalkContinue, nil
	})

	return b.String()
}

// at returns a node's position, as path:line.
func (p *page) at(n ast.Node) string { return fmt.Sprintf("%s:%d", p.path, p.line(max(n.Pos(), 0))) }

func (p *page) line(offset int) int { return 1 + bytes.Count(p.source[:offset], []byte("\n")) }

// report fails the test and prints all problems.
func report(t testing.TB, problems []string) {
	t.Helper()

	for _, problem := range problems {
		t.Error(problem)
	}
}
