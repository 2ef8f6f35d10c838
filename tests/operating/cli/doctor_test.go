package cli_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestDoctor(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, pgxAndSQLite, "prints findings with their fixes, and sets the exit code", func(t *testing.T, db *testdb.DB) {
		_, complaint := (&station{DB: db}).run(t, failed, "doctor")
		requireLine(t, complaint, "inbox migrate")

		s := newStation(t, db)
		text, complaint := s.run(t, negative, "doctor")
		requireLine(t, complaint, "problems found")

		var names []string

		objects, _ := s.run(t, negative, "doctor", "--json")
		for line := range strings.Lines(objects) {
			var f map[string]string
			require.OK(t, json.Unmarshal([]byte(line), &f))

			for _, field := range []string{"name", "problem", "fix"} {
				require.Equal(t, "the text has the "+field, f[field] != "" && strings.Contains(text, f[field]), true)
			}

			names = append(names, f["name"])
		}

		require.Equal(t, "the missing retention is found", slices.Contains(names, "retention"), true)

		ignore := "--ignore=" + strings.Join(names, ",")
		text, _ = s.run(t, done, "doctor", ignore)
		requireLine(t, text, "No problems")

		objects, _ = s.run(t, done, "doctor", ignore, "--json")
		require.Equal(t, "JSON without findings", objects, "")
	})
}
