package store

import (
	"database/sql"
	"testing"
)

func TestResultsLock_exists_in_this_version_of_Go(t *testing.T) {
	t.Parallel()

	if resultsLock(new(sql.Tx)) == nil {
		t.Error("sql.Tx has changed, so handlers that use TxFromContext get no keep-alive")
	}
}
