//go:build release

package compatibility_test

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"

	"github.com/watermill-inbox/inbox/tests/internal/released"
)

// strictRevisions are the releases against which no finding is accepted.
var strictRevisions = released.Frozen[slices.Index(released.Frozen, "831fe428"):]

// acceptedFindings maps an earlier revision to apidiff's incompatible changes, each with the reason why it is accepted.
var acceptedFindings = map[string]map[string]string{
	"ba85ce9": {
		"Entry: old is comparable, new is not": "Later releases have the slice Entry.Outputs, which must stay. Compare Entry.Key instead.",

		"WithMaxAttempts: changed from func(int) interface{Option; SubscriberOption} to func(int) interface{Option; SubscriberOption}": "" +
			"Only an unexported method differs, which users can neither call nor implement.",
	},
	"97f9429": {
		"WithMaxAttempts: changed from func(int) SubscriberOption to func(int) interface{Option; SubscriberOption}": "" +
			"Programs for earlier releases pass the result to New. It is still assignable to SubscriberOption.",
	},
}

// clientOptionFinding is accepted for the earlier revisions. The brokers' ClientOption was released both as a struct and as an
// interface, and no type serves both forms. docs/upgrading.md has the change that programs need.
var clientOptionFinding = regexp.MustCompile(`brokers/(amqp|kafka|nats)\.ClientOption: changed from struct\{configure func\([^)]+\)\} to interface`)

func TestPublicAPIHasNoIncompatibleChanges(t *testing.T) {
	t.Parallel()

	current := loadAPI(t, top, "auto", append(sideModules(t, "HEAD"), "."))

	forEachRevision(t, comparedRevisions(), func(t *testing.T, revision, tree string) {
		folders := append(sideModules(t, revision), ".")
		old := loadAPI(t, tree, workspaceWith(t, tree, folders), folders)
		unseen := maps.Clone(acceptedFindings[revision])

		for _, change := range apidiff.ModuleChanges(old, current).Changes {
			finding := strings.ReplaceAll(change.Message, root, "inbox")
			accepted := acceptedFindings[revision][finding] != "" || clientOptionFinding.MatchString(finding)

			if !change.Compatible && (!accepted || slices.Contains(strictRevisions, revision)) {
				t.Errorf("%q breaks users; keep the old API", finding)
			}

			delete(unseen, finding)
		}

		for finding := range unseen {
			t.Errorf("%q no longer occurs; remove it from acceptedFindings", finding)
		}
	})
}

// loadAPI returns the importable packages of the modules in the folders.
func loadAPI(t *testing.T, tree, workspace string, folders []string) *apidiff.Module {
	t.Helper()

	api := &apidiff.Module{Path: root}

	for _, p := range typeCheck(t, tree, workspace, folders) {
		if p.Name() != "main" && !strings.Contains(p.Path(), "/internal/") {
			api.Packages = append(api.Packages, p)
		}
	}

	return api
}
