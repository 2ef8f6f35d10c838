package require

import (
	"strings"
	"testing"
)

// Contains fails the test unless text contains all words. The test continues, so that it reports each missing word.
func Contains(t testing.TB, text string, words ...string) {
	t.Helper()

	for _, word := range words {
		if !strings.Contains(text, word) {
			t.Errorf("no %q in\n%s", word, text)
		}
	}
}

// Lacks is like [Contains], but text must contain none of the words.
func Lacks(t testing.TB, text string, words ...string) {
	t.Helper()

	for _, word := range words {
		if strings.Contains(text, word) {
			t.Errorf("%q in\n%s", word, text)
		}
	}
}
