package cli_test

import (
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestSuggestedCommandsCanBePasted(t *testing.T) {
	t.Parallel()

	for _, consumer := range []string{"a $(echo b) `echo c`", "Ann's orders; echo", "-billing"} {
		s := &scene{station: newStation(t, testdb.Open(t, testdb.SQLite))}
		require.OK(t, s.ib.Pause(t.Context(), consumer))

		status, _ := s.run(t, done, "status")
		_, command, _ := strings.Cut(status, " is paused: ")
		command, _, _ = strings.Cut(command, "\n")
		s.shell(t, command)

		stats, err := s.ib.Stats(t.Context())
		require.OK(t, err)
		require.Equal(t, "pauses after "+command, len(stats.Paused), 0)
	}
}

func TestTheSuggestedMarkIsQuoted(t *testing.T) {
	t.Parallel()

	db := testdb.Open(t, testdb.SQLite)
	s := newStation(t, db)

	service := startAs(t, db, hasAnOddName)
	s.awaitStatus(t, "1h", done, oddConsumer+" healthy")
	service.Stop(t)

	const command = "inbox mark 'billing $(echo eu)' retired"

	s.awaitStatus(t, "1ms", negative, command)

	findings, _ := s.run(t, negative, "doctor")
	require.Contains(t, findings, command)
	require.Contains(t, (&scene{station: s}).shell(t, command), "marked")
}
