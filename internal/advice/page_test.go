package advice

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "renew docs/warnings.md, and add new names to testdata/names.txt")

const (
	pageFile  = "../../docs/warnings.md"
	introFile = "testdata/intro.txt"
	namesFile = "testdata/names.txt"
	renew     = "run `go test ./internal/advice -update`"
)

func TestPage_shows_the_catalogue(t *testing.T) {
	t.Parallel()

	page := read(t, introFile)

	for _, topic := range catalogue {
		page += "\n## " + topic.title + "\n"

		for _, w := range topic.entries {
			if topic == conflicts {
				w.Problem = conflictSubject + w.Problem
			}

			page += entryOf(w, topic)
		}
	}

	if *update {
		save(t, pageFile, page)
	}

	if read(t, pageFile) != page {
		t.Error("docs/warnings.md is stale; " + renew)
	}
}

var verb = regexp.MustCompile(`%[a-z]`)

// entryOf quotes the log line without a line break, so that a search finds any part of it.
func entryOf(w Warning, in *topic) string {
	entry := fmt.Sprintf("\n### %s\n\n> %s\n\n%s\n\n", w.Name, verb.ReplaceAllString(w.line(), "…"), w.Why)

	if w.Guess {
		entry += "- **A guess:** check before you act.\n"
	}

	entry += "- **Fix:** " + w.Remedy + "\n"

	if w.Harmless == "" {
		entry += "- **Never harmless.**\n"
	} else {
		entry += "- **Harmless** " + w.Harmless + "\n"
	}

	if in.failures {
		entry += "- It cannot be silenced.\n"
	}

	return entry
}

func TestEntries_have_an_explanation(t *testing.T) {
	t.Parallel()

	for _, topic := range catalogue {
		for _, w := range topic.entries {
			if w.Why == "" || w.Remedy == "" {
				t.Errorf("%s needs Why and Remedy", w.Name)
			}
		}
	}
}

// Users pass names to WithoutWarnings, and released programs link to them.
func TestNames_never_change(t *testing.T) {
	t.Parallel()

	var names []string

	kebabCase := regexp.MustCompile(`^[a-z]+(-[a-z]+)*$`)

	for _, topic := range catalogue {
		for _, w := range topic.entries {
			if !kebabCase.MatchString(w.Name) || slices.Contains(names, w.Name) {
				t.Errorf("the name %q is not in kebab case, or is used twice", w.Name)
			}

			names = append(names, w.Name)
		}
	}

	frozen := strings.Fields(read(t, namesFile))

	if *update {
		frozen = slices.Compact(slices.Sorted(slices.Values(append(frozen, names...))))
		save(t, namesFile, strings.Join(frozen, "\n")+"\n")
	}

	for _, name := range frozen {
		if !slices.Contains(names, name) {
			t.Errorf("the warning %q was renamed or removed; keep its entry, even if nothing logs it", name)
		}
	}

	for _, name := range names {
		if !slices.Contains(frozen, name) {
			t.Errorf("the name %q is not in %s; %s", name, namesFile, renew)
		}
	}
}

func read(t *testing.T, file string) string {
	t.Helper()

	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	return string(text)
}

func save(t *testing.T, file, text string) {
	t.Helper()

	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
