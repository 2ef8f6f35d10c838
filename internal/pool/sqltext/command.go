package sqltext

import "strings"

// Command is the kind of a single statement.
type Command uint8

// The commands. DataCommand and SavepointCommand can end a transaction only by failing: MySQL's triggers and stored
// functions can neither commit nor suppress an error that rolls the transaction back. Procedures can do both.
const (
	OtherCommand     Command = iota
	DataCommand              // SELECT, INSERT, UPDATE, DELETE, REPLACE or WITH
	SavepointCommand         // SAVEPOINT, RELEASE SAVEPOINT or ROLLBACK TO
)

// commandOf reads only the first words of text. A wrong answer could let a write escape from its transaction, so
// commandOf is stricter than the tokens: it trusts no quotes, and only simple comments.
func commandOf(text string) Command {
	if strings.Contains(strings.TrimRight(text, "; \t\r\n"), ";") {
		return OtherCommand
	}

	verb, rest := cutWord(skipSimpleComments(text))

	object, _ := cutWord(strings.TrimPrefix(rest, " "))
	switch {
	case verb.isAny(dataVerbs):
		return DataCommand
	case verb.is("savepoint"), verb.is("release") && object.is("savepoint"), verb.is("rollback") && object.is("to"):
		return SavepointCommand
	default:
		return OtherCommand
	}
}

const whiteSpace = " \t\r\n\f"

// cutWord splits text before its first white space. word is empty if text has no white space.
func cutWord(text string) (word token, rest string) {
	end := max(strings.IndexAny(text, whiteSpace), 0)

	return token(text[:end]), text[end:]
}

// skipSimpleComments removes leading white space and comments. It stops at a comment that contains * or !, because
// MySQL and MariaDB execute the comments /*! and /*M!.
func skipSimpleComments(text string) string {
	for {
		text = strings.TrimLeft(text, whiteSpace)

		switch {
		case strings.HasPrefix(text, "--"):
			_, text, _ = strings.Cut(text, "\n")
		case strings.HasPrefix(text, "/*"):
			comment, rest, closed := strings.Cut(text[2:], "*/")
			if !closed || strings.ContainsAny(comment, "*!") {
				return text
			}

			text = rest
		default:
			return text
		}
	}
}
