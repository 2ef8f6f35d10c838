package lessons_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// build writes an executable that differs from the other versions only in its last bytes. Call it before t.Parallel:
// a process that another test starts meanwhile would inherit the open file, which then cannot be executed.
func build(t *testing.T, version string) (path string) {
	t.Helper()

	program, err := os.ReadFile("/proc/self/exe")
	require.OK(t, err)

	path = filepath.Join(t.TempDir(), "shop")
	require.OK(t, os.WriteFile(path, append(program, version...), 0o755))

	return path
}

// launch returns once the process is ready. Its event follows at the call of handle, which returns the number of calls.
func launch(t *testing.T, db *testdb.DB, executable, handler string) (handle func() string) {
	t.Helper()

	p := process.StartProgram(t, executable, childVariable, child{Database: process.DatabaseOf(db), Handler: handler})
	require.Equal(t, "the first line", require.Await(t, "the start", p.Lines), "ready")

	return func() string {
		p.Stop(t)

		return <-p.Lines
	}
}

func TestOnlyTheFirstProcessOfABuildRepeatsItsHandler(t *testing.T) {
	first, second := build(t, "1"), build(t, "2")

	t.Parallel()

	onEachServer(t, func(t *testing.T, db *testdb.DB) {
		var calls []string
		for _, executable := range []string{first, first, second, second, first} {
			calls = append(calls, launch(t, db, executable, "learner")())
		}

		require.Equal(t, "calls", calls, []string{"2", "1", "2", "1", "1"})
		require.Equal(t, "effects", db.Count(t, "effects"), len(calls))
	})
}

func TestAChangedHandlerBeginsAtTheServersLevel(t *testing.T) {
	first, second := build(t, "1"), build(t, "2")

	t.Parallel()

	onMySQL(t, func(t *testing.T, db *testdb.DB) {
		require.Equal(t, "calls of the old handler", launch(t, db, first, "learner")(), "2")
		require.Equal(t, "calls of the new handler", launch(t, db, second, "observer")(), "1")
		require.Equal(t, "stable views", db.Effects(t)["stable"], 1)
	})
}

func TestHashingTheExecutableLeavesTheHandlerItsTime(t *testing.T) {
	small, large := build(t, "1"), build(t, "2")
	require.OK(t, os.Truncate(large, 100<<30)) // takes no space, but longer to hash than the timeout

	t.Parallel()

	onMySQL(t, func(t *testing.T, db *testdb.DB) {
		require.Equal(t, "calls of the first build", launch(t, db, small, "learner")(), "2")

		p := process.StartProgram(t, large, childVariable, child{process.DatabaseOf(db), "observer", 20 * time.Second})
		p.Stop(t)
		require.Equal(t, "stable views", db.Effects(t)["stable"], 1)
	})
}

func TestAProcessKeepsItsBuildWhenItsFileIsReplaced(t *testing.T) {
	deployed, next := build(t, "1"), build(t, "2")

	t.Parallel()

	onMySQL(t, func(t *testing.T, db *testdb.DB) {
		teacher, pupil := launch(t, db, deployed, "learner"), launch(t, db, deployed, "learner")
		require.OK(t, os.Rename(next, deployed))

		calls := []string{teacher(), pupil(), launch(t, db, deployed, "learner")()}
		require.Equal(t, "calls of two old processes and a new process", calls, []string{"2", "1", "2"})
	})
}
