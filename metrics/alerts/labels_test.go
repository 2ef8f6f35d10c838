package alerts_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/rules"
)

// TestAddingALabelToEachWithoutClause follows docs/monitoring.md for two processes that differ in the label node.
func TestAddingALabelToEachWithoutClause(t *testing.T) {
	t.Parallel()

	_, series := exposed(t)
	storage := promqltest.LoadedStorage(t, "load 1m\n"+
		ofService(`job="billing", node="a"`, series)+
		ofService(`job="billing", node="b"`, series))
	query := rules.EngineQueryFunc(promqltest.NewTestEngine(t, false, 0, promqltest.DefaultMaxSamplesPerQuery), storage)

	isSplitByNode := func(expr string) bool {
		found, err := query(t.Context(), expr, time.Unix(600, 0))
		requireOK(t, err)

		return strings.Contains(found.String(), "node=")
	}

	exprs := make(map[string][]string)
	for _, rule := range alertRules(t) {
		exprs["rules"] = append(exprs["rules"], rule.Expr)
	}

	for _, panel := range dashboard(t).Panels {
		for _, target := range panel.Targets {
			exprs["panels"] = append(exprs["panels"], variables.Replace(target.Expr))
		}
	}

	for kind, all := range exprs {
		if !slices.ContainsFunc(all, isSplitByNode) {
			t.Errorf("the %s need no change", kind)
		}

		for _, expr := range all {
			showsProcesses := kind == "panels" && !strings.Contains(expr, "(") // a bare series, such as inbox_up
			if !showsProcesses && isSplitByNode(strings.ReplaceAll(expr, "without (", "without (node, ")) {
				t.Errorf("%s still has a result for each node", expr)
			}
		}
	}
}
