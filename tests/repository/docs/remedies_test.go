package docs_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	markdown "github.com/yuin/goldmark/v2/ast"
	extension "github.com/yuin/goldmark/v2/extension/ast"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// mainPages are the pages on which each section with a table needs a case in tests/ordinary/remedies.
var mainPages = []string{
	"README.md", "docs/getting-started.md", "docs/data-layers.md", "docs/outputs.md", "docs/dead-letters.md",
	"docs/store-then-process.md", "docs/order.md", "docs/rules.md", "docs/handlers.md", "docs/wiring.md",
	"docs/remote-calls.md", "docs/shutdown.md",
}

// referenceSections are the sections of those pages whose tables give no advice, or which other suites test.
var referenceSections = []string{
	"README.md#performance", "README.md#documentation",
	"docs/outputs.md#when-publishing-fails",                    // tests/ordinary/poisonqueue
	"docs/data-layers.md#limits-of-withautojoin",               // tests/once/autojoin
	"docs/shutdown.md#if-a-cancelled-handler-returns-nil",      // tests/watermill/start
	"docs/data-layers.md#set-up", "docs/data-layers.md#limits", // _examples/datalayers, tests/stacks and tests/once/joining
}

func TestEachCaseOfARemedyNamesAHeading(t *testing.T) {
	t.Parallel()

	top := newPage("README.md", nil)

	for _, section := range readSectionsOfCases(t) {
		if err := top.follow(section); err != nil {
			t.Errorf("a case in tests/ordinary/remedies names %s: %v", section, err)
		}
	}
}

func TestEachTableOfRemediesHasACase(t *testing.T) {
	t.Parallel()

	covered := slices.Concat(readSectionsOfCases(t), referenceSections)

	for _, p := range readPages(t, mainPages...) {
		section := p.path

		for n := p.doc.FirstChild(); n != nil; n = n.NextSibling() {
			switch n := n.(type) {
			case *markdown.Heading:
				section = p.path + "#" + p.anchorOf(n)
			case *extension.Table:
				if !slices.Contains(covered, section) {
					t.Errorf("no case in tests/ordinary/remedies names %s, which has a table", section)
				}
			}
		}
	}
}

// readSectionsOfCases returns the values of the field sections in all cases.
func readSectionsOfCases(t *testing.T) (sections []string) {
	t.Helper()

	paths, err := filepath.Glob(filepath.Join(root, "tests/ordinary/remedies/*.go"))
	require.OK(t, err)

	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		require.OK(t, err)

		for node := range ast.Preorder(file) {
			field, ok := node.(*ast.KeyValueExpr)
			if !ok || types.ExprString(field.Key) != "sections" {
				continue
			}

			for _, literal := range field.Value.(*ast.CompositeLit).Elts {
				section, err := strconv.Unquote(literal.(*ast.BasicLit).Value)
				require.OK(t, err)

				sections = append(sections, section)
			}
		}
	}

	return sections
}
