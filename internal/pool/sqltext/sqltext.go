// Package sqltext classifies the SQL that handlers send, so that the inbox knows whether a statement may write, lock,
// commit or change the session. It knows words, comments and quotes, but no grammar, so each conclusion has a safe
// value for text that it does not understand.
package sqltext

import "strings"

// Statement has all conclusions about a text of one or more statements. Each conclusion is false if in doubt.
type Statement struct {
	Text string

	// PlainRead means that the text is a single query, and calls no function that could write.
	PlainRead bool
	// DataOnly means that the statements only read or change rows, or set a local parameter other than a mode of the
	// transaction. Such statements behave the same with and without savepoints around them.
	DataOnly bool
	// Command is the kind of the text, if it is certain to be a single statement.
	Command Command
	// Access is how the text reaches InnoDB's rows.
	Access Access

	Effects
}

// Parse classifies a text in one pass over its tokens.
func Parse(text string) Statement {
	var (
		read    readCheck
		data    = dataCheck{single: !strings.Contains(text, ";")}
		effects effectsCheck
		access  accessCheck
	)

	for t := range tokens(text) {
		read.add(t)
		data.add(t)
		effects.add(t)
		access.add(t)
	}

	return Statement{
		Text: text, PlainRead: read.result(), DataOnly: data.result(), Command: commandOf(text),
		Access: access.result(effects.found), Effects: effects.found,
	}
}

// IsPlainRead returns Parse(text).PlainRead. It stops at the first sign of a write.
func IsPlainRead(text string) bool {
	var read readCheck

	for t := range tokens(text) {
		read.add(t)
		if read.refuted {
			break
		}
	}

	return read.result()
}

var (
	readVerbs  = []string{"select", "with", "values", "show"}
	writeVerbs = []string{"insert", "update", "delete", "merge", "replace", "copy"}
	dataVerbs  = []string{"select", "insert", "update", "delete", "replace", "with"} // these verbs begin a DataCommand
	writeWords = []string{"into", "insert", "update", "delete", "merge"}

	// harmlessCalls are the keywords and built-in functions that commonly precede a parenthesis. Advancing a
	// sequence counts as harmless, because no rollback undoes it.
	harmlessCalls = strings.Fields(`all and any array as between by case distinct else except exists filter from having in
		intersect join lateral materialized not on or over select then union using values when where
		clock_timestamp currval gen_random_uuid lastval nextval rand random uuid_generate_v4 uuid_short uuidv4 uuidv7
		abs array_agg avg cast ceil char_length coalesce concat connection_id count current_setting date date_format
		date_trunc datetime decimal extract floor greatest group_concat if ifnull json_agg json_build_object json_extract
		jsonb_agg jsonb_build_object least length lower max min now nullif numeric pg_backend_pid rank round row_number
		strftime string_agg substr substring sum to_char trim unnest upper varchar version
		bin_to_uuid concat_ws current_timestamp database date_add date_sub from_unixtime hex index json_contains json_object
		json_unquote last_insert_id unhex unix_timestamp utc_timestamp uuid uuid_to_bin value`)
)

// readCheck finds [Statement.PlainRead].
type readCheck struct {
	previous token
	refuted  bool
}

func (c *readCheck) add(t token) {
	switch {
	case c.refuted: // no later token can change the result
	// The text is no plain read if it is ambiguous, has a second statement, begins with another verb, has a word that
	// writes, or calls a function that may write.
	case t == ambiguous, c.previous == ";",
		c.previous == "" && !t.isAny(readVerbs),
		t.isAny(writeWords) && !c.previous.is("for") && !c.previous.is("key"), // FOR [NO KEY] UPDATE only locks
		t == "(" && c.previous.isName() && !c.previous.isAny(harmlessCalls):
		c.refuted = true
	default:
		c.previous = t
	}
}

func (c *readCheck) result() bool { return !c.refuted && c.previous != "" }

// dataCheck finds [Statement.DataOnly].
type dataCheck struct {
	single bool     // the text has no semicolon, so its first words decide
	head   [3]token // the first words of the current statement
	words  int      // the number of words in head

	nonEmpty, proven, refuted bool
}

func (c *dataCheck) add(t token) {
	switch {
	case c.proven, c.refuted: // no later token can change the result
	case t == ambiguous, t == ";" && !c.headIsData():
		c.refuted = true
	case t == ";":
		c.words = 0
	case c.words < len(c.head) && t != "(":
		c.head[c.words] = t
		c.words++
		c.nonEmpty = true
		c.proven = c.single && c.headIsData()
	}
}

func (c *dataCheck) headIsData() bool {
	switch verb := c.head[0]; {
	case c.words == 0:
		return true
	case verb.is("set"):
		return c.words > 2 && c.head[1].is("local") &&
			!strings.Contains(strings.ToLower(string(c.head[2])), "transaction")
	default:
		return verb.isAny(readVerbs) || verb.isAny(writeVerbs)
	}
}

func (c *dataCheck) result() bool { return c.proven || (!c.refuted && c.nonEmpty && c.headIsData()) }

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
