package upgrades_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/released"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// beforeRefusedLetters is the last release that takes the letter of a refused event for a collision letter.
const beforeRefusedLetters = "2cc5a5c3"

var oldCommandLine = sync.OnceValues(func() (string, error) {
	binary := filepath.Join(buildDir, "inbox")

	return binary, released.Build(context.Background(), beforeRefusedLetters, "tests/databases/upgrades/testdata/cli", binary)
})

// requireAnswer runs that release's command line. Its exit code 1 is a negative answer, and no failure.
func requireAnswer(t *testing.T, db *testdb.DB, command string, wantCode int, want string) {
	t.Helper()

	binary, err := oldCommandLine()
	require.OK(t, err)

	dsn := db.DSN
	if db.Engine.Dialect == inbox.SQLite {
		dsn = "sqlite:" + dsn
	}

	c := exec.CommandContext(t.Context(), binary, append(strings.Fields(command), "--table", db.Inbox())...)
	c.Env = append(os.Environ(), "INBOX_DSN="+dsn)

	out, err := c.CombinedOutput()
	if c.ProcessState.ExitCode() != wantCode || !strings.Contains(string(out), want) {
		t.Errorf("inbox %s: %v, want the exit code %d and %q\n%s", command, err, wantCode, want, out)
	}
}

func TestTheLetterOfARefusedEvent(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, publishingEngines, "is never run by an older release", func(t *testing.T, db *testdb.DB) {
		s := fixture.New(t, db, fixture.Consumer("billing"), fixture.Source("orders"))
		err := fixture.Handle(s.Inbox, message.NewMessage("e1", []byte("e1")), func(context.Context) error {
			return s.Write(context.Background(), "billing e1")
		})
		require.ErrorIs(t, err, inbox.ErrRefused)

		letter := testdb.Dead(t, s.Inbox)[0]
		old := startService(t, beforeRefusedLetters, db)

		requireAnswer(t, db, "status", 0, "billing has 1 collision letter")
		requireAnswer(t, db, "dead", 0, "publish it only under the SAME id")
		requireAnswer(t, db, "requeue --all --yes", 1, "left out 1 collision letter")
		requireAnswer(t, db, "requeue --collisions --all --yes", 1, "the middleware alone cannot handle")

		dead := testdb.Dead(t, s.Inbox)
		require.Equal(t, "dead letters", len(dead), 1)
		require.Equal(t, "the letter's revision", dead[0].Revision, letter.Revision)
		require.Equal(t, "effects before the redelivery", db.Count(t, "effects"), 0)

		old.deliver(t, "e1", "e1")

		stop := fixture.StartUpkeep(t, s.Inbox) // which deletes the letter
		defer stop()

		requireHandledOnce(t, db, []string{"e1"})
		old.Stop(t)
	})
}
