package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestJournalChecksDestinationAndOrder(t *testing.T) {
	t.Parallel()

	first, second := arrival{output: output{Call: 0}}, arrival{output: output{Call: 1}}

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
			require.NoError(t, err)

			defer j.file.Close()

			var lines bytes.Buffer
			for _, a := range test.arrivals {
				require.NoError(t, a.writeTo(&lines))
			}

			require.NoError(t, os.WriteFile(j.file.Name(), lines.Bytes(), 0o600))
			require.NoError(t, j.update())

			got := j.copies[""]
			require.Equal(t, test.misrouted, got.misrouted)
			require.Equal(t, test.reordered, got.reordered)
			require.Equal(t, test.misrouted+test.reordered == 0, tally{outputs: 2, published: got}.isRight())
		})
	}
}
