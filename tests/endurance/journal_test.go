package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestJournalChecksDestinationAndOrder(t *testing.T) {
	t.Parallel()

	first, second := arrival{Call: 0}, arrival{Call: 1}

	for name, test := range map[string]struct {
		arrivals             []arrival
		misrouted, reordered int64
	}{
		"a repeat behind a later message": {arrivals: []arrival{first, second, first}},
		"swapped":                         {arrivals: []arrival{second, second, first}, reordered: 1},
		"misrouted":                       {arrivals: []arrival{{Reached: "other"}, second}, misrouted: 1},
		"a misrouted repeat":              {arrivals: []arrival{first, second, {Reached: "other"}}, misrouted: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			j, err := createJournal(filepath.Join(t.TempDir(), "journal"))
			require.OK(t, err)

			defer j.file.Close()

			var lines bytes.Buffer
			for _, a := range test.arrivals {
				require.OK(t, a.writeTo(&lines))
			}

			require.OK(t, os.WriteFile(j.file.Name(), lines.Bytes(), 0o600))
			require.OK(t, j.update())

			got := j.copies[""]
			require.Equal(t, "misrouted", got.misrouted, test.misrouted)
			require.Equal(t, "reordered", got.reordered, test.reordered)
			require.Equal(t, "right", tally{outputs: 2, published: got}.isRight(), test.misrouted+test.reordered == 0)
		})
	}
}

func TestOnlyACancellationExplainsAnImmediateCopy(t *testing.T) {
	t.Parallel()

	running, cancelled := arrival{Confirmed: true}, arrival{Confirmed: true, Cancelled: true}

	var c copies

	c.add(cancelled, []arrival{running})
	c.add(running, []arrival{cancelled})
	c.add(running, []arrival{running})
	require.Equal(t, "copies", c, copies{afterCancel: 2, unexplained: 1})
}
