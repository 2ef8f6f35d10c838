package docs_test

import (
	"fmt"
	"strings"
	"testing"
)

// The other tests pass on pages without faults. This one tests that they would find them.
func TestFaultsAreFound(t *testing.T) {
	t.Parallel()

	const makefile = "\ntest: things\n"

	for _, fault := range []struct {
		name, source string
		problems     func(t testing.TB, p *page) []string
		want         string // "" if there is no fault
	}{
		{"a link to a missing file", "Read [this](nothing.md).", links, "docs/page.md:1: link to \"nothing.md\": there is no docs/nothing.md"},
		{"a link to a missing heading", "# One two\n\n[a](#one-two), [b](#one)", links, `docs/page.md:3: link to "#one"`},
		{"a link to a missing heading of another page", "[a](../README.md#nothing)", links, "README.md has no heading #nothing"},
		{"a link out of the repository", "[a](../../x)", links, "leads out of the repository"},
		{"a link to the root", "[a](/README.md)", links, "want a relative path"},
		{"an address without a host", "[a](https:docs)", links, "want https and a host"},
		{"an image that is missing", "![a](a.svg)", links, "there is no docs/a.svg"},
		{"headings of one name are told apart", "# A `b`, c\n\n# A b c\n\n[a](#a-b-c) [b](#a-b-c-1)", links, ""},
		{"a link in code is none", "`[a](nothing.md)`", links, ""},

		{"an unknown function", code("inbox.Nothing()"), brokenCode, "docs/page.md:2: undefined: inbox.Nothing"},
		{"a wrong type", code("err := ib.Migrate(1)"), brokenCode, "docs/page.md:2: cannot use 1"},
		{"a wrong field", code("_ = inbox.Event{Name: \"\"}"), brokenCode, "unknown field Name"},
		{"a package that is not imported", code("html.EscapeString(``)"), brokenCode, "undefined: html"},
		{"a syntax error", code("if true {"), brokenCode, "docs/page.md"},
		{"a missing return", code("func f() int {\n}"), brokenCode, "missing return"},
		{"a complete file does not use what it imports", code("package p\n\nimport \"fmt\""), brokenCode, "docs/page.md:4: \"fmt\" imported and not used"},
		{"a fragment leaves the error to the reader", code("ib, err := inbox.New(db, inbox.Postgres)"), brokenCode, ""},
		{"a fragment declares a handler that others take for granted", code("func charge(msg *message.Message) error { return nil }"), brokenCode, ""},
		{"code in other languages is not looked at", "```\ninbox.Nothing()\n```", brokenCode, ""},

		{"a target of make", "Run `make nothing` or `make test`.", func(_ testing.TB, p *page) []string { return missingTargets(p, makefile) }, "no target nothing"},
		{"a source file", "See pkg.go.dev and\n`middle.go`.", func(_ testing.TB, p *page) []string { return sourceFiles(p) }, "docs/page.md:2: names the file middle.go"},
	} {
		t.Run(fault.name, func(t *testing.T) {
			t.Parallel()

			problems := fault.problems(t, newPage("docs/page.md", []byte(fault.source)))

			switch {
			case fault.want == "" && len(problems) > 0:
				t.Errorf("found %q, want nothing", problems)
			case fault.want != "" && (len(problems) != 1 || !strings.Contains(problems[0], fault.want)):
				t.Errorf("found %q, want one problem that says %q", problems, fault.want)
			}
		})
	}
}

func code(s string) string { return fmt.Sprintf("```go\n%s\n```", s) }

func links(_ testing.TB, p *page) []string { return deadLinks(p) }
