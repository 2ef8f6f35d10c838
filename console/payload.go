package console

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"unicode/utf8"
)

// body is a payload prepared for display.
type body struct {
	Text string
	Cut  bool // Text is only the beginning
}

// maxShown is the size in bytes of the largest payload that a page shows completely.
const maxShown = 100_000

// readable returns a payload as indented JSON, as text or, if it is neither, as hex. It truncates long payloads.
func readable(payload []byte) body {
	var indented bytes.Buffer
	if len(payload) <= maxShown && staysSmallIfIndented(payload) && json.Indent(&indented, payload, "", "  ") == nil {
		return body{Text: indented.String()}
	}

	cut := len(payload) > maxShown
	payload = payload[:min(len(payload), maxShown)]

	valid := bytes.ToValidUTF8(payload, nil)
	// A few invalid bytes are allowed, because the cut may have split the last character. The page shows them escaped.
	isText := len(payload)-len(valid) < utf8.UTFMax && !bytes.ContainsRune(valid, 0)
	if isText {
		return body{string(payload), cut}
	}

	const maxBinary = 4096

	return body{hex.Dump(payload[:min(len(payload), maxBinary)]), cut || len(payload) > maxBinary}
}

// staysSmallIfIndented reports whether a payload is JSON that does not grow much when it is indented. With thousands of
// nested arrays, 100 kB would become a gigabyte.
func staysSmallIfIndented(payload []byte) bool {
	const maxSpaces = 1_000_000

	tokens := json.NewDecoder(bytes.NewReader(payload))
	tokens.UseNumber()

	for depth, spaces := 0, 0; spaces <= maxSpaces; spaces += 2 * depth {
		token, err := tokens.Token()
		if err != nil {
			return errors.Is(err, io.EOF)
		}

		switch token {
		case json.Delim('['), json.Delim('{'):
			depth++
		case json.Delim(']'), json.Delim('}'):
			depth--
		}
	}

	return false
}
