package producer

import (
	"bytes"
	"encoding/json"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// FoldName returns a name in lower case and without separators, so that its spellings compare equal.
func FoldName(name string) string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune("-_. ", r) {
			return -1
		}

		return unicode.ToLower(r)
	}, name)
}

// Header returns a header in any spelling. The exact spelling wins, and then the first in byte order, so that the
// result does not depend on the order of the map.
func Header(metadata map[string]string, name string) string {
	if value := metadata[name]; !identity.IsPlaceholder(value) {
		return value
	}

	return foldHeaders(metadata)[FoldName(name)].value
}

type header struct{ name, value string }

// foldHeaders indexes headers by their folded names, and leaves out unset values, see [identity.IsPlaceholder].
func foldHeaders(metadata map[string]string) map[string]header {
	folded := make(map[string]header, len(metadata))

	for name, value := range metadata {
		key := FoldName(name)
		other, taken := folded[key]

		hasPrecedence := !taken || name < other.name
		if hasPrecedence && !identity.IsPlaceholder(value) {
			folded[key] = header{name, value}
		}
	}

	return folded
}

// Field returns the string or number at a path of member names in a JSON body, or "". Its only error is [ErrTooDeep].
func Field(body []byte, path ...string) (string, error) {
	o, err := parseObject(body)
	if len(path) == 0 || err != nil {
		return "", err
	}

	for _, name := range path[:len(path)-1] {
		o, _ = parseObject(o[name]) // a member is less deep than the body
	}

	return o.text(path[len(path)-1]), nil
}

// object is a JSON object whose members are not parsed yet.
type object map[string]json.RawMessage

// parseObject returns nil unless body is one JSON object. Its only error is [ErrTooDeep].
func parseObject(body []byte) (o object, err error) {
	body = bytes.TrimPrefix(body, []byte("\ufeff")) // .NET's UTF-8 encoder writes a byte order mark

	err = json.Unmarshal(body, &o)
	if err == nil {
		return o, nil
	}

	// encoding/json has no error value for its limit.
	if strings.Contains(err.Error(), "exceeded max depth") && bytes.HasPrefix(bytes.TrimSpace(body), []byte("{")) {
		return nil, ErrTooDeep
	}

	return nil, nil
}

func (o object) has(names ...string) bool {
	for _, name := range names {
		if o[name] == nil {
			return false
		}
	}

	return true
}

// text returns a string member, or a number exactly as it is written. Other values and placeholders yield "".
func (o object) text(name string) (text string) {
	raw := o[name]

	isNumber := len(raw) > 0 && (raw[0] == '-' || unicode.IsDigit(rune(raw[0])))
	if isNumber {
		return string(raw)
	}

	// The decoder replaces invalid Unicode, which would make different ids equal.
	if json.Unmarshal(raw, &text) != nil || strings.ContainsRune(text, utf8.RuneError) || identity.IsPlaceholder(text) {
		return ""
	}

	return text
}
