package main

import (
	"log/slog"
	"path/filepath"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
)

// rulesFile has the rules that are used in production.
var rulesFile = filepath.Join("..", "..", "metrics", "alerts", "rules.yml")

// speedup makes one second count as two minutes of the rules.
const speedup = 120

// acceleratedRules loads rules with all durations divided by speedup: ranges, offsets and "for". Thresholds, such as an
// age of more than 600 s, do not change.
type acceleratedRules struct{ parser.Parser }

// Load reads the rules in a file.
func (h acceleratedRules) Load(file string, ignoreUnknown bool, names model.ValidationScheme) (*rulefmt.RuleGroups, []error) {
	groups, errs := rulefmt.ParseFile(file, ignoreUnknown, names, h.Parser, slog.Default())
	if len(errs) > 0 {
		return nil, errs
	}

	for _, g := range groups.Groups {
		for i := range g.Rules {
			g.Rules[i].For /= speedup
		}
	}

	return groups, nil
}

// Parse parses the expression of a rule.
func (h acceleratedRules) Parse(query string) (parser.Expr, error) {
	expr, err := h.ParseExpr(query)
	if err != nil {
		return nil, err
	}

	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		switch n := node.(type) {
		case *parser.MatrixSelector:
			n.Range /= speedup
		case *parser.SubqueryExpr:
			n.Range /= speedup
			n.Step /= speedup
		case *parser.VectorSelector:
			n.OriginalOffset /= speedup
		}

		return nil
	})

	return expr, nil
}
