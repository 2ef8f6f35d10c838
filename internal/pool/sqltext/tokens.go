package sqltext

import (
	"iter"
	"slices"
	"strings"
)

// token is a word with its qualifiers, a quoted name, a string literal or a single other character.
type token string

// ambiguous replaces the rest of a text that cannot be split safely: a quote or comment is not closed, or its meaning
// depends on the server or on its settings. It is always the last token.
const ambiguous token = `\`

// tokens returns the tokens of a statement, without white space and comments.
func tokens(query string) iter.Seq[token] {
	return func(yield func(token) bool) {
		for query != "" {
			length, skip := measure(query)
			if length < 0 {
				yield(ambiguous)

				return
			}

			if !skip && !yield(token(query[:length])) {
				return
			}

			query = query[length:]
		}
	}
}

// measure returns the length of the first token, white space or comment of text, or -1 if that is ambiguous. skip is
// true for white space and comments.
func measure(text string) (length int, skip bool) {
	switch first := text[0]; {
	case first <= ' ':
		return 1, true
	case strings.HasPrefix(text, "--"):
		comment, _, _ := strings.Cut(text, "\n")

		return len(comment), true
	case strings.HasPrefix(text, "/*!"), strings.HasPrefix(text, "/*M!"): // MySQL and MariaDB execute these comments
		return -1, false
	case strings.HasPrefix(text, "/*"):
		return enclosedLength(text, "/*", "*/"), true
	case first == '\'', first == '"', first == '`':
		length = enclosedLength(text, text[:1], text[:1])
		if length > 0 && text[length-2] == '\\' { // whether the backslash escapes the quote depends on the server
			return -1, false
		}

		return length, false
	case !isWordByte(first):
		return 1, false
	}

	for length < len(text) && isWordByte(text[length]) {
		length++
	}

	if end := strings.IndexByte(text[1:length], '$'); text[0] == '$' && end >= 0 { // PostgreSQL's $tag$ … $tag$
		return enclosedLength(text, text[:end+2], text[:end+2]), false
	}

	return length, false
}

// enclosedLength returns the length of text from its opening up to and including the closing, or -1.
func enclosedLength(text, opening, closing string) int {
	inner := strings.Index(text[len(opening):], closing)
	if inner < 0 {
		return -1
	}

	return len(opening) + inner + len(closing)
}

func isWordByte(b byte) bool {
	isLetter := ('a' <= b && b <= 'z') || ('A' <= b && b <= 'Z')
	isDigit := '0' <= b && b <= '9'

	return isLetter || isDigit || b == '_' || b == '$' || b == '.' || b >= 0x80
}

func (t token) isName() bool { return t != "" && (isWordByte(t[0]) || t[0] == '"' || t[0] == '`') }

func (t token) is(word string) bool { return len(t) == len(word) && strings.EqualFold(string(t), word) }

func (t token) isAny(words []string) bool { return slices.ContainsFunc(words, t.is) }

// unqualified returns a name without its schema.
func (t token) unqualified() token {
	if t == "" || !isWordByte(t[0]) {
		return t
	}

	return t[strings.LastIndexByte(string(t), '.')+1:]
}
