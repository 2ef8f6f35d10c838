package identity

import (
	"regexp"
	"slices"
	"strings"
)

// plainWord matches a text in which no character means anything to a shell.
var plainWord = regexp.MustCompile(`^[\w./:@-]+$`)

// ShellWord returns a printable text for a suggested command, so that a POSIX shell reads it as one word and runs no part
// of it.
func ShellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}

	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// ShellArguments is like [ShellWord] for several texts, and also keeps the command from taking one of them for a flag.
func ShellArguments(texts ...string) string {
	var words []string
	if slices.ContainsFunc(texts, func(text string) bool { return strings.HasPrefix(text, "-") }) {
		words = append(words, "--")
	}

	for _, text := range texts {
		words = append(words, ShellWord(text))
	}

	return strings.Join(words, " ")
}
