package schema

import (
	"errors"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

func TestMigrateAppliesTheMissingMigrations(t *testing.T) {
	t.Parallel()

	unextended := func(versions ...int) *fakeEngine {
		return currentDatabase(versions...).without("ledger", "fingerprint").without("outputs", waitingColumns...)
	}
	withSideTables := func() *fakeEngine {
		e := unextended(1, 7, 8, -9).with("fingerprints", "key", "fingerprint").with("waiting", "key").with("waiting", waitingColumns...)
		e.additions = Additions("fingerprints", "waiting")

		return e
	}

	for name, tc := range map[string]struct {
		engine *fakeEngine
		want   []string
		first  bool
	}{
		"no tables":                  {emptyDatabase(), allStatements, true},
		"no recorded version":        {currentDatabase(), allStatements, true},
		"an old version":             {unextended(1), []string{"v7", "v8", "v9"}, false},
		"the previous version":       {unextended(1, 7, 8).with("ledger", "fingerprint"), []string{"v9"}, false},
		"the current version":        {currentDatabase(1, 7, 8, -9), nil, false},
		"unordered versions":         {currentDatabase(-9, 1, 8, 7), nil, false},
		"a newer version":            {unextended(1, 7, 8, -9, 10).with("payloads", "priority"), nil, false},
		"a dropped table":            {currentDatabase(1, 7, 8, -9).without("steps"), allStatements, false},
		"dropped fingerprints":       {currentDatabase(1, 7, 8, -9).without("ledger", "fingerprint"), []string{"v8", "v9"}, false},
		"dropped columns of outputs": {currentDatabase(1, 7, 8, -9).without("outputs", waitingColumns...), []string{"v9"}, false},
		"additions in side tables":   {withSideTables(), nil, false},
		"a dropped side table":       {withSideTables().without("waiting"), []string{"v9"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			first, err := newSchema(t, tc.engine).Migrate(t.Context(), Layout{})
			requireOK(t, err)
			tc.engine.requireCommitted(t, tc.want...)

			if first != tc.first {
				t.Errorf("first is %t, want %t", first, tc.first)
			}
		})
	}
}

func TestUnknownTablesAreExplainedAndLeftAlone(t *testing.T) {
	t.Parallel()

	for name, tc := range map[string]struct {
		engine *fakeEngine
		want   string
	}{
		"a foreign table":               {emptyDatabase().with("ledger", "key", "id"), "is not an inbox's (it lacks the columns received_at"},
		"a foreign primary key":         {currentDatabase(), "is not an inbox's (its primary key"},
		"a dropped column":              {currentDatabase(8).without("payloads", "lease"), "lacks the columns lease;"},
		"a dropped newer column":        {currentDatabase(8).without("payloads", "rejected"), "lacks the columns rejected;"},
		"a part of an addition":         {currentDatabase(8, -9).without("outputs", "stamp"), "lacks the columns stamp;"},
		"a legacy version without lane": {currentDatabase(6), "lacks the column lane"},
		"a newer version with lane":     {legacyDatabase(7), "delete the versions above 6"},
		"the first version with lane":   {legacyDatabase(1), "belongs to versions 3 to 6"},
		"a half-converted table":        {legacyDatabase(6).with("payloads", "not_before"), "both the legacy column lane and"},
		"a damaged legacy table":        {legacyDatabase(6).without("payloads", "lease"), "lacks the columns lease;"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			tc.engine.probeErr = store.ErrNotMigrated
			s := newSchema(t, tc.engine)

			_, err := s.Migrate(t.Context(), Layout{})
			requireError(t, err, store.ErrNotMigrated, tc.want, "nothing was changed")
			requireEqual(t, tc.engine.calls, []string{"lock", "rollback"})

			requireError(t, s.Ready(t.Context()), store.ErrNotMigrated, tc.want)
			requireError(t, s.CheckMigrated(t.Context()), store.ErrNotMigrated, tc.want)
		})
	}
}

func TestMigrateStopsAtAFailedStatementAndNamesIt(t *testing.T) {
	t.Parallel()

	e := emptyDatabase()
	e.refused = "v7"

	_, err := newSchema(t, e).Migrate(t.Context(), Layout{})
	requireError(t, err, errRefused, `"v7"`)
	requireEqual(t, e.calls, []string{"lock", "v1", "v7", "rollback"})
}

func TestMigrateRollsBackIfTheResultIsUnusable(t *testing.T) {
	t.Parallel()

	e := currentDatabase(7)
	e.probeErr = errRefused

	_, err := newSchema(t, e).Migrate(t.Context(), Layout{})
	requireError(t, err, errRefused)
	requireEqual(t, e.calls, []string{"lock", "v8", "v9", "rollback"})
}

func TestMigratePartitionsOnlyANewLedger(t *testing.T) {
	t.Parallel()

	for e, want := range map[*fakeEngine]time.Duration{emptyDatabase(): time.Hour, currentDatabase(7): 0} {
		_, err := newSchema(t, e).Migrate(t.Context(), Layout{Period: time.Hour})
		requireOK(t, err)

		if e.layout.Period != want {
			t.Errorf("with the versions %v, the period is %s, want %s", e.versions, e.layout.Period, want)
		}
	}
}

func TestPendingReturnsTheScriptWithoutRunningIt(t *testing.T) {
	t.Parallel()

	e := currentDatabase(1)

	applied, known, script, err := newSchema(t, e).Pending(t.Context(), Layout{})
	requireOK(t, err)
	requireEqual(t, e.calls, []string{"commit"})

	if want := "v7;\n\nv8;\n\nv9;\n"; applied != 1 || known != 9 || script != want {
		t.Errorf("got %d, %d and %q, want 1, 9 and %q", applied, known, script, want)
	}
}

func TestReady(t *testing.T) {
	t.Parallel()

	for name, tc := range map[string]struct {
		engine                  *fakeEngine
		probeErr, writeErr      error
		wantMigrated, wantReady error
	}{
		"current tables":  {engine: currentDatabase(8, -9)},
		"a newer version": {engine: currentDatabase(10)},
		"a read-only server": {
			engine: currentDatabase(8, -9), writeErr: errRefused, wantReady: errRefused,
		},
		"no tables": {
			engine: emptyDatabase(), probeErr: store.ErrNotMigrated,
			wantMigrated: store.ErrNotMigrated, wantReady: store.ErrNotMigrated,
		},
		"legacy tables": {
			engine: legacyDatabase(6), probeErr: store.ErrNotMigrated,
			wantMigrated: store.ErrLegacy, wantReady: store.ErrLegacy,
		},
		"another error on legacy tables": {
			engine: legacyDatabase(6), probeErr: errRefused, wantMigrated: errRefused, wantReady: errRefused,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			tc.engine.probeErr, tc.engine.writeErr = tc.probeErr, tc.writeErr
			s := newSchema(t, tc.engine)
			requireError(t, s.CheckMigrated(t.Context()), tc.wantMigrated)

			err := s.Ready(t.Context())
			requireError(t, err, tc.wantReady)

			if errors.As(err, new(store.SchemaError)) && !errors.Is(tc.wantReady, store.ErrLegacy) {
				t.Errorf("got the advice %q, but the tables are not damaged", err)
			}
		})
	}
}
