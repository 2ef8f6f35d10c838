package sqltext

import (
	"slices"
	"testing"
)

func TestSavepointSteps(t *testing.T) {
	t.Parallel()

	for query, want := range map[string][]SavepointStep{
		"SAVEPOINT sp1":                            {{SetSavepoint, "sp1"}},
		"/* nested */ savepoint `Sp1`;":            {{SetSavepoint, "sp1"}},
		`ROLLBACK TO "a"; RELEASE SAVEPOINT a`:     {{RollBackToSavepoint, "a"}, {ReleaseSavepoint, "a"}},
		"ROLLBACK WORK TO SAVEPOINT a -- undo":     {{RollBackToSavepoint, "a"}},
		"ROLLBACK":                                 nil,
		"UPDATE t SET savepoint = 'rollback to a'": nil,
	} {
		if got := Parse(query).Savepoints; !slices.Equal(got, want) {
			t.Errorf("Parse(%q).Savepoints = %+v", query, got)
		}
	}
}
