package schema

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/internal/store"
)

// fakeAccess is an engine with privileges and row-level security.
type fakeAccess struct {
	*fakeEngine

	gaps                   []AccessGap
	protected, unprotected int // tables
}

func (a *fakeAccess) AccessGaps(context.Context, *store.Tx) ([]AccessGap, error) {
	return slices.Clone(a.gaps), nil
}

func (a *fakeAccess) CountRowSecurity(context.Context, *store.Tx) (on, off int, err error) {
	return a.protected, a.unprotected, nil
}

func (*fakeAccess) EnableRowSecurity(store.Tables) string { return "protect" }

func (*fakeAccess) AccessRisks(context.Context, *store.Tx) ([]store.SchemaRisk, error) {
	return nil, nil
}

var (
	missingGrant  = AccessGap{Problem: "no DELETE", Fix: "GRANT DELETE", Table: "inbox", Access: Remove}
	missingPolicy = AccessGap{Problem: "no policy", Fix: "CREATE POLICY", Table: "inbox", Access: Remove, Silent: true}
)

func withGaps(gaps ...AccessGap) *fakeAccess {
	return &fakeAccess{fakeEngine: currentDatabase(8, -9), gaps: gaps}
}

func TestMigrateEnablesRowSecurity(t *testing.T) {
	t.Parallel()

	protectAll := slices.Concat(allStatements, []string{"protect"})

	for name, tc := range map[string]struct {
		engine                 *fakeEngine
		protected, unprotected int
		option                 bool
		want                   []string
	}{
		"on new tables with the option":       {emptyDatabase(), 0, 0, true, protectAll},
		"on existing tables with the option":  {currentDatabase(8, -9), 0, 6, true, []string{"protect"}},
		"on a new table among protected ones": {currentDatabase(8, -9).without("steps"), 5, 0, false, protectAll},
		"not without the option":              {emptyDatabase(), 0, 0, false, allStatements},
		"not on partly protected tables":      {currentDatabase(8, -9), 1, 5, false, nil},
		"not a second time":                   {currentDatabase(8, -9), 6, 0, true, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			e := &fakeAccess{fakeEngine: tc.engine, protected: tc.protected, unprotected: tc.unprotected}
			_, err := newSchema(t, e).Migrate(t.Context(), Layout{RowSecurity: tc.option})
			requireOK(t, err)
			e.requireCommitted(t, tc.want...)
		})
	}
}

func TestMigrateRefusesOnlyGapsThatHideRows(t *testing.T) {
	t.Parallel()

	_, err := newSchema(t, withGaps(missingGrant)).Migrate(t.Context(), Layout{})
	requireOK(t, err)

	_, err = newSchema(t, withGaps(missingPolicy)).Migrate(t.Context(), Layout{})
	if err == nil || !strings.Contains(err.Error(), missingPolicy.Fix) {
		t.Errorf("got the error %v, want the fix for the policy", err)
	}
}

func TestReadyNamesAllGapsAndTheirFixes(t *testing.T) {
	t.Parallel()

	const want = "no DELETE; no policy; run as their owner: GRANT DELETE; CREATE POLICY"

	err := newSchema(t, withGaps(missingGrant, missingPolicy)).Ready(t.Context())
	if err == nil || !strings.HasSuffix(err.Error(), want) {
		t.Errorf("got the error %v, want %q at its end", err, want)
	}
}

func TestCheckPoliciesRefusesOnlyGapsThatAffectTheAction(t *testing.T) {
	t.Parallel()

	unreadable := missingPolicy
	unreadable.Access = Read

	for name, tc := range map[string]struct {
		gap     AccessGap
		needs   Needs
		refused bool
	}{
		"the needed access":          {missingPolicy, Needs{"ledger": Remove}, true},
		"reading, which all need":    {unreadable, Needs{"ledger": Change}, true},
		"another access":             {missingPolicy, Needs{"ledger": Change}, false},
		"another table":              {missingPolicy, Needs{"payloads": Remove}, false},
		"a gap that causes an error": {missingGrant, Needs{"ledger": Remove}, false},
	} {
		s := newSchema(t, withGaps(tc.gap))

		err := s.db.Read(t.Context(), func(tx *store.Tx) error { return s.CheckPolicies(t.Context(), tx, tc.needs) })
		if (err != nil) != tc.refused {
			t.Errorf("%s: got the error %v, want a refusal: %t", name, err, tc.refused)
		}
	}
}
