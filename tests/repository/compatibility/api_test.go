//go:build release

package compatibility_test

import (
	"maps"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
)

// acceptedFindings maps a revision to apidiff's incompatible changes, each with the reason why it is accepted.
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

// clientOptionFinding is accepted for every revision that has the brokers' ClientOption. The type has become an interface, so that
// NewDurablePublisher can take the result of WithOrderingKey. The struct had no exported field or method, and every constructor
// refused its zero value, so a working program got its values only from WithClientConfig.
var clientOptionFinding = regexp.MustCompile(`brokers/(amqp|kafka|nats)\.ClientOption: changed from struct\{configure func\([^)]+\)\} to interface`)

func TestPublic_API_has_no_incompatible_changes(t *testing.T) {
	t.Parallel()

	current := loadAPI(t, top, "auto", append(sideModules(t, "HEAD"), "."))

	forEachRevision(t, comparedRevisions(), func(t *testing.T, revision, tree string) {
		folders := append(sideModules(t, revision), ".")
		released := loadAPI(t, tree, workspaceWith(t, tree, folders), folders)
		unseen := maps.Clone(acceptedFindings[revision])

		for _, change := range apidiff.ModuleChanges(released, current).Changes {
			finding := strings.ReplaceAll(change.Message, root, "inbox")
			if !change.Compatible && acceptedFindings[revision][finding] == "" && !clientOptionFinding.MatchString(finding) {
				t.Errorf("%q breaks users; keep the old API, or add a reason to acceptedFindings", finding)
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
