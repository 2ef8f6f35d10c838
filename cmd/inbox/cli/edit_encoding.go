package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// checkEncoding refuses an edited payload whose encoding or line endings differ from the original. Editors and shells
// make such changes unasked, and the user cannot see them.
func checkEncoding(original, edited []byte) error {
	gained := func(mark string) bool {
		return bytes.HasPrefix(edited, []byte(mark)) && !bytes.HasPrefix(original, []byte(mark))
	}

	before := lineEndingOf(original)
	after := lineEndingOf(edited)

	switch {
	case gained("\xff\xfe") || gained("\xfe\xff"):
		return errors.New("the edited payload was saved as UTF-16")
	case gained("\ufeff"):
		return errors.New("the edited payload was saved with a byte order mark")
	case !isText(original):
		return nil
	case !utf8.Valid(edited):
		return errors.New("the edited payload is no longer valid UTF-8")
	// Line endings do not change the meaning of JSON.
	case before != "" && after != "" && before != after && !json.Valid(original):
		return fmt.Errorf("the payload's line endings have changed from %s to %s", before, after)
	default:
		return nil
	}
}

// lineEndingOf names a text's line ending, or returns "" if there is none.
func lineEndingOf(text []byte) string {
	switch {
	case bytes.Contains(text, []byte("\r\n")):
		return "CRLF"
	case bytes.ContainsRune(text, '\n'):
		return "LF"
	case bytes.ContainsRune(text, '\r'):
		return "CR"
	default:
		return ""
	}
}

func isText(payload []byte) bool {
	isControl := func(r rune) bool { return r < ' ' && !strings.ContainsRune("\t\r\n", r) }

	return utf8.Valid(payload) && !bytes.ContainsFunc(payload, isControl)
}
