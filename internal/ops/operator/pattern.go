package operator

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// pattern is the text of a search. The database selects the rows that have all fragments, and isIn then decides.
type pattern struct {
	text      []byte
	fragments [][]byte       // occur in every spelling of the text; nil if the text is empty
	escaped   *regexp.Regexp // matches all spellings; nil if only the exact text counts
	signs     []string       // each escaped spelling contains at least one of them
}

// maxFragments limits how often the database reads through a row.
const maxFragments = 3

func exactPattern(text []byte) pattern {
	if len(text) == 0 {
		return pattern{}
	}

	return pattern{text: text, fragments: [][]byte{text}}
}

// escapedPattern also matches the text as JSON, XML, URLs and quoted strings spell it. Encoders disagree on which
// characters to escape, so each character may have any of its spellings.
func escapedPattern(text []byte) pattern {
	if !utf8.Valid(text) || !bytes.ContainsFunc(text, mayBeEscaped) {
		return exactPattern(text)
	}

	var expression strings.Builder
	for _, r := range string(text) {
		expression.WriteString("(?:" + strings.Join(spellingsOf(r), "|") + ")")
	}

	escaped, err := regexp.Compile(expression.String())
	if err != nil { // the text is too long for an expression
		return exactPattern(text)
	}

	fragments := bytes.FieldsFunc(text, mayBeEscaped)
	if len(fragments) == 0 {
		fragments = [][]byte{{}} // every row has the empty fragment
	}

	slices.SortStableFunc(fragments, func(a, b []byte) int { return cmp.Compare(len(b), len(a)) })

	return pattern{
		text:      text,
		fragments: fragments[:min(len(fragments), maxFragments)],
		escaped:   escaped,
		signs:     signsOf(string(text)),
	}
}

func (p pattern) isIn(data []byte) bool {
	if bytes.Contains(data, p.text) {
		return true
	}

	// The expression is far slower than these searches.
	hasSign := slices.ContainsFunc(p.signs, func(sign string) bool { return bytes.Contains(data, []byte(sign)) })

	return hasSign && p.escaped.Match(data)
}

// signsOf returns a part of each escape that [spellingsOf] allows for a text.
func signsOf(text string) []string {
	signs := []string{"&#", "u0026#"}

	for i, r := range text {
		switch {
		case r > unicode.MaxASCII:
			unit := utf16.AppendRune(nil, r)[0]
			signs = append(signs, fmt.Sprintf(`\u%02x`, unit>>8), fmt.Sprintf(`\u%02X`, unit>>8), `\x`)

			lead := utf8.AppendRune(nil, r)[0]
			signs = append(signs, fmt.Sprintf("%%%02x", lead), fmt.Sprintf("%%%02X", lead))
		case r == ' ':
			// Many payloads have a plus sign. If the character before the space is escaped, its own sign applies.
			signs = append(signs, text[max(0, i-1):i]+"+", "%20", `\u0020`, `\x`)
		case mayBeEscaped(r):
			signs = append(signs, `\`, "&", "%")
		}
	}

	slices.Sort(signs)

	return slices.Compact(signs)
}

func (p pattern) isInText(text string) bool { return p.isIn([]byte(text)) }

func mayBeEscaped(r rune) bool {
	isWordCharacter := unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("-._", r)

	return r > unicode.MaxASCII || !isWordCharacter
}

// These expressions begin an escape, which may itself be inside a JSON string.
const (
	backslash = `\\+`
	ampersand = `(?:&|\\+u0026)`
)

// namedEscapes has the expressions for the escapes that do not contain their character's number.
var namedEscapes = map[rune][]string{
	'\b': {backslash + `b`},
	'\f': {backslash + `f`},
	'\n': {backslash + `n`},
	'\r': {backslash + `r`},
	'\t': {backslash + `t`},
	'/':  {backslash + `/`},
	'\\': {backslash},
	'"':  {backslash + `"`, ampersand + `quot;`},
	'\'': {backslash + `'`, ampersand + `apos;`},
	'&':  {ampersand + `amp;`},
	'<':  {ampersand + `lt;`},
	'>':  {ampersand + `gt;`},
	' ':  {`\+`},
}

// spellingsOf returns a regular expression for each way to write a character.
func spellingsOf(r rune) []string {
	literal := regexp.QuoteMeta(string(r))
	if !mayBeEscaped(r) {
		return []string{literal}
	}

	var inJSON, asBytes string

	for _, unit := range utf16.AppendRune(nil, r) {
		inJSON += fmt.Sprintf(backslash+`u(?i:%04x)`, unit)
	}

	for _, b := range utf8.AppendRune(nil, r) {
		asBytes += fmt.Sprintf(`(?:%%|`+backslash+`x)(?i:%02x)`, b)
	}

	inXML := fmt.Sprintf(ampersand+`#(?i:0*%d|x0*%x);`, r, r)

	return append([]string{literal, inJSON, asBytes, inXML}, namedEscapes[r]...)
}
