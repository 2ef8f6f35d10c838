package process

import (
	"strings"
	"sync"
)

// Tally counts lines, such as "processed order-1". Its zero value is empty. It is safe for concurrent use.
type Tally struct {
	mu     sync.Mutex
	counts map[string]int
	lines  []string // the keys of counts, in the order of their first appearance
}

// Add counts a line.
func (y *Tally) Add(line string) {
	y.mu.Lock()
	defer y.mu.Unlock()

	if y.counts == nil {
		y.counts = make(map[string]int)
	}

	if y.counts[line] == 0 {
		y.lines = append(y.lines, line)
	}

	y.counts[line]++
}

// Count returns how many lines are one of these texts, or continue one with further words.
func (y *Tally) Count(texts ...string) (n int) {
	y.mu.Lock()
	defer y.mu.Unlock()

	for _, text := range texts {
		for line, count := range y.counts {
			if line == text || strings.HasPrefix(line, text+" ") {
				n += count
			}
		}
	}

	return n
}

// After returns the rest of each different line that begins with these words, the earliest first.
func (y *Tally) After(words string) (rests []string) {
	y.mu.Lock()
	defer y.mu.Unlock()

	for _, line := range y.lines {
		if rest, ok := strings.CutPrefix(line, words+" "); ok {
			rests = append(rests, rest)
		}
	}

	return rests
}
