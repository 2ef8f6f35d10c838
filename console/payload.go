package console

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// body is a payload prepared for display.
type body struct {
	Text    string
	Cut     bool // Text is only the beginning
	Escaped bool // Text has escape sequences, so the payload's own backslashes are doubled
	Binary  bool // Text is a hex dump
}

// maxShown is the size in bytes of the largest payload that a page shows completely.
const maxShown = 100_000

// readable returns a payload as indented JSON, as text or, if it is neither, as hex. It truncates long payloads.
func readable(payload []byte) body {
	// Indenting drops leading spaces, which may be the tag and the length of a protobuf field.
	startsWithSpace := len(bytes.TrimLeft(payload, " \t\r\n")) < len(payload)
	mayIndent := len(payload) <= maxShown && !startsWithSpace && staysSmallIfIndented(payload)

	var indented bytes.Buffer
	if mayIndent && json.Indent(&indented, payload, "", "  ") == nil {
		return textBody(indented.String(), false)
	}

	cut := len(payload) > maxShown
	payload = payload[:min(len(payload), maxShown)]

	valid := bytes.ToValidUTF8(payload, nil)
	// A few invalid bytes are allowed, because the cut may have split the last character. The page shows them escaped.
	isText := len(payload)-len(valid) < utf8.UTFMax && !bytes.ContainsRune(valid, 0)
	if isText {
		return textBody(string(payload), cut)
	}

	const maxBinary = 4096

	return body{Text: hex.Dump(payload[:min(len(payload), maxBinary)]), Cut: len(payload) > maxBinary, Binary: true}
}

// textBody escapes a text that has invisible characters, so that it cannot be taken for a text with backslashes.
func textBody(text string, cut bool) body {
	if bridge.EscapeLines(text) == text {
		return body{Text: text, Cut: cut}
	}

	return body{Text: bridge.EscapeLines(strings.ReplaceAll(text, `\`, `\\`)), Cut: cut, Escaped: true}
}

// preformatted prepares a text for a pre element. HTML drops a line break that follows the start tag.
func preformatted(text string) string {
	if strings.HasPrefix(text, "\n") || strings.HasPrefix(text, "\r\n") {
		return "\n" + text
	}

	return text
}

// staysSmallIfIndented reports whether a payload is JSON that does not grow much when it is indented. With thousands of
// nested arrays, 100 kB would become a gigabyte.
func staysSmallIfIndented(payload []byte) bool {
	const maxSpaces = 1_000_000

	tokens := jsontext.NewDecoder(bytes.NewReader(payload), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))

	for spaces := 0; spaces <= maxSpaces; spaces += 2 * tokens.StackDepth() {
		if _, err := tokens.ReadToken(); err != nil {
			return errors.Is(err, io.EOF)
		}
	}

	return false
}
