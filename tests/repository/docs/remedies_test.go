package docs_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// mainPages are the pages on which each row of a table needs a case in tests/ordinary/remedies.
var mainPages = []string{
	"README.md", "docs/getting-started.md", "docs/data-layers.md", "docs/outputs.md", "docs/dead-letters.md",
	"docs/store-then-process.md", "docs/order.md", "docs/rules.md", "docs/rare-cases.md", "docs/handlers.md", "docs/wiring.md",
}

// referenceTables are the headers of the tables on those pages that give no advice.
var referenceTables = []string{
	"| Guarantee | Meaning |",
	"| Page | Topic |",
	"| The handler | PostgreSQL, 1 ms | MariaDB, 1 ms |",
	"| The handler's message | Its context is cancelled |",
	"| The handler acks, and | The message |", // tests/once/habits runs each row
	"| The publisher's failure | The event is |",
	// _examples/datalayers, tests/stacks and tests/once/joining run these libraries.
	"| Library | The pool for `inbox.New` | Set-up |",
	"| On `ib.DB()` | Way round |",
}

func TestEachQuoteOfARemedyIsOnItsPage(t *testing.T) {
	t.Parallel()

	for path, quotes := range readQuotes(t) {
		text := quotable(string(readPages(t, path)[0].source))

		for _, quote := range quotes {
			if n := strings.Count(text, quote); n != 1 {
				t.Errorf("%s has the quote %q %d times, want once", path, quote, n)
			}
		}
	}
}

func TestEachRowOfRemediesHasACase(t *testing.T) {
	t.Parallel()

	quotes := readQuotes(t)

	for _, p := range readPages(t, mainPages...) {
		for _, table := range tablePattern.FindAllString(string(p.source), -1) {
			lines := strings.Split(strings.TrimSpace(table), "\n")
			if slices.Contains(referenceTables, lines[0]) {
				continue
			}

			for _, row := range lines[2:] {
				isInRow := func(quote string) bool { return strings.Contains(quotable(row), quote) }
				if !slices.ContainsFunc(quotes[p.path], isInRow) {
					t.Errorf("%s: no case in tests/ordinary/remedies quotes the row %s", p.path, row)
				}
			}
		}
	}
}

var (
	tablePattern = regexp.MustCompile(`(?m)(^\|.*\n){3,}`)
	linkPattern  = regexp.MustCompile(`\[([^\[\]]+)\]\([^)]+\)`)
)

// quotable removes line breaks and the targets of links.
func quotable(markdown string) string {
	return strings.Join(strings.Fields(linkPattern.ReplaceAllString(markdown, "$1")), " ")
}

// readQuotes returns the quotes of all cases by page. In a case, the field page precedes the field quotes.
func readQuotes(t *testing.T) map[string][]string {
	t.Helper()

	paths, err := filepath.Glob(filepath.Join(root, "tests/ordinary/remedies/*.go"))
	require.OK(t, err)

	quotes := make(map[string][]string)

	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		require.OK(t, err)

		page := ""

		for node := range ast.Preorder(file) {
			field, ok := node.(*ast.KeyValueExpr)
			if !ok {
				continue
			}

			switch types.ExprString(field.Key) {
			case "page":
				page = stringOf(t, field.Value)
			case "quotes":
				for _, quote := range field.Value.(*ast.CompositeLit).Elts {
					quotes[page] = append(quotes[page], stringOf(t, quote))
				}
			}
		}
	}

	return quotes
}

// stringOf returns the value of a string literal, or of a sum of literals.
func stringOf(t *testing.T, expr ast.Expr) string {
	t.Helper()

	if sum, ok := expr.(*ast.BinaryExpr); ok {
		return stringOf(t, sum.X) + stringOf(t, sum.Y)
	}

	text, err := strconv.Unquote(types.ExprString(expr))
	if err != nil {
		t.Fatalf("%s is no string literal", types.ExprString(expr))
	}

	return text
}
