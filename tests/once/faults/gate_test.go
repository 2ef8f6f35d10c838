package faults_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/store"
	"github.com/watermill-inbox/inbox/internal/store/gate"
	"github.com/watermill-inbox/inbox/internal/store/storetest"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// poolSize is the smallest limit with which handlers pass the pool's gate.
const poolSize = gate.SmallestSharedPool

// requireEmptyGate fails if a fault has leaked a place at the pool's gate. It takes all places, so no handler can run afterwards.
func requireEmptyGate(t *testing.T, pool *sql.DB) {
	t.Helper()

	ctx, cancel := context.WithTimeout(t.Context(), require.Patience)
	defer cancel()

	db := store.New(pool, storetest.Engine{}, store.Tables{}, store.Settings{Logger: watermill.NopLogger{}})

	// The gate keeps one connection free, and may keep the last place from a handler that has a place already.
	for _, handler := range running.Numbered("handler-%d", poolSize-1) {
		applicant := store.Applicant{Context: ctx, Line: gate.LineName{Handler: handler}}
		if _, err := db.Admit(ctx, applicant, func() bool { return false }); err != nil {
			t.Fatalf("a place at the gate was not given back: %v", err)
		}
	}
}
