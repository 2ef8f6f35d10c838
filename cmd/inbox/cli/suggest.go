package cli

import (
	"fmt"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// suggest returns a question that offers the most similar known name, such as `; did you mean "billing"?`, to append to
// an error. It returns "" if no name is similar.
func suggest(name string, known []string) (question string) {
	typed := []rune(bridge.FoldName(name))
	limit := min(len(typed)/3, 2) // the largest edit distance that counts as similar

	for _, candidate := range known {
		if distance := editDistance(typed, []rune(bridge.FoldName(candidate))); distance <= limit {
			question = fmt.Sprintf("; did you mean %q?", candidate)
			limit = distance - 1 // only a closer name replaces this suggestion
		}
	}

	return question
}

// editDistance returns the Levenshtein distance.
func editDistance(a, b []rune) int {
	// row[j] is the distance between the part of a that has been read and the first j runes of b. diagonal keeps the
	// value that row[j] had before the current rune of a.
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}

	for i := range a {
		diagonal := row[0]
		row[0]++

		for j := range b {
			if a[i] != b[j] {
				diagonal++
			}

			distance := min(diagonal, row[j]+1, row[j+1]+1)
			diagonal = row[j+1]
			row[j+1] = distance
		}
	}

	return row[len(b)]
}
