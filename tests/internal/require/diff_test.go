package require

import (
	"strings"
	"testing"
	"time"
)

func TestMismatch(t *testing.T) {
	t.Parallel()

	type node struct {
		Wait time.Duration
		next *node
	}

	cycle := &node{}
	cycle.next = cycle
	page := strings.Repeat("same\n", 50)

	for name, c := range map[string]struct {
		got, want any
		shows     string
	}{
		"puts short values side by side": {1, 2, "got 1, want 2"},
		"tells nil from empty":           {[]int(nil), []int{}, "[]int(nil)"},
		"tells types apart":              {1, int64(1), "got int(1), want int64(1)"},
		"marks a missing element":        {[]int{1, 3}, []int{1, 2, 3}, "    1\n+   2\n    3"},
		"names a field":                  {node{}, node{Wait: time.Second}, "-   Wait: 0s\n+   Wait: 1s"},
		"sorts keys":                     {map[int]int{2: 0, 1: 0}, map[int]int{}, "-   1: 0\n-   2: 0"},
		"omits equal lines":              {page + "a", page + "b", "... 46 lines"},
		"ends in a cycle":                {cycle, &node{}, "next: ..."},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			if text := mismatch(c.got, c.want); !strings.Contains(text, c.shows) {
				t.Errorf("%q is missing from:\n%s", c.shows, text)
			}
		})
	}
}
