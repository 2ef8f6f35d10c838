package producer

import (
	"bytes"
	"encoding/json"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// MaxBody is the size in bytes above which a body is not parsed. encoding/json limits the depth to 10,000 levels.
const MaxBody = 4 << 20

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

// Field returns the string or number at a path of member names in a JSON body, or "".
func Field(body []byte, path ...string) string {
	if len(path) == 0 {
		return ""
	}

	for _, name := range path[:len(path)-1] {
		body = parseObject(body)[name]
	}

	return parseObject(body).text(path[len(path)-1])
}

// object is a JSON object whose members are not parsed yet.
type object map[string]json.RawMessage

// parseObject returns nil unless body is one JSON object within the limits.
func parseObject(body []byte) (o object) {
	if len(body) > MaxBody {
		return nil
	}

	body = bytes.TrimPrefix(body, []byte("\ufeff")) // .NET's UTF-8 encoder writes a byte order mark
	if json.Unmarshal(body, &o) != nil {
		return nil
	}

	return o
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
