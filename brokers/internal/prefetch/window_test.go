package prefetch

import (
	"math/rand/v2"
	"testing"
)

// take fills a window from one source after the other, each as far as it goes.
func take(w *window, used []int) {
	for i := range used {
		for w.room(used[i]) {
			w.take(used[i])
			used[i]++
		}
	}
}

func TestWindow(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		limit, sources int
		want           []int
	}{
		"one source has it all":                                {10, 1, []int{10}},
		"what a greedy one leaves is half, split":              {16, 2, []int{12, 4}},
		"fewer than sources: one each, as in Watermill's own":  {1, 3, []int{1, 1, 1}},
		"as many as sources: one each":                         {3, 3, []int{1, 1, 1}},
		"a remainder belongs to all":                           {10, 3, []int{8, 1, 1}},
		"none is left without, however many there are":         {256, 64, []int{130, 2, 2}},
		"with one more than sources, somebody has one besides": {4, 3, []int{2, 1, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			used := make([]int, test.sources)
			w := window{limit: test.limit}
			w.resize(test.sources, used)
			take(&w, used)

			for i, want := range test.want {
				if used[i] != want {
					t.Errorf("used %v, want it to begin with %v", used, test.want)

					break
				}
			}
		})
	}
}

func TestWindowHoldsUnderRandomUse(t *testing.T) {
	t.Parallel()

	for range 200 {
		limit, sources := 1+rand.IntN(20), 1+rand.IntN(6)
		used := make([]int, sources)
		w := window{limit: limit}
		w.resize(sources, used)

		for range 200 {
			i := rand.IntN(sources)
			if used[i] > 0 && rand.IntN(2) == 0 {
				used[i]--
				w.free(used[i])
			} else if w.room(used[i]) {
				w.take(used[i])
				used[i]++
			} else if used[i] == 0 {
				t.Fatalf("limit %d, used %v: source %d has none", limit, used, i)
			}

			if rand.IntN(20) == 0 {
				w.resize(sources, used)
			}

			total := 0
			for _, n := range used {
				total += n
			}

			if total > max(limit, sources) {
				t.Fatalf("limit %d, used %v", limit, used)
			}
		}
	}
}

func TestProgressEndsBeforeTheFirstUnfinished(t *testing.T) {
	t.Parallel()

	for range 500 {
		var (
			r       progress
			offset  int64
			added   uint64
			pending []uint64
			starts  = map[uint64]int64{}
			marked  = int64(-1)
		)

		for range 100 {
			if len(pending) == 0 || rand.IntN(2) == 0 {
				offset += 1 + rand.Int64N(5) // gaps, as compaction leaves them
				r.add(offset + 1)
				starts[added] = offset
				pending = append(pending, added)
				added++
			} else {
				i := rand.IntN(len(pending))
				number := pending[i]
				pending = append(pending[:i], pending[i+1:]...)
				delete(starts, number)

				next, moved := r.finish(number)
				if moved && next <= marked {
					t.Fatalf("marked %d after %d", next, marked)
				} else if moved {
					marked = next
				}
			}

			if len(pending) == 0 && marked != offset+1 {
				t.Fatalf("all is done up to %d, marked %d", offset, marked)
			}

			for _, unfinished := range starts {
				if marked > unfinished {
					t.Fatalf("marked %d, and %d is not finished", marked, unfinished)
				}
			}
		}
	}
}
