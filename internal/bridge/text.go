package bridge

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Escape replaces control, bidirectional and invisible characters and invalid UTF-8 with Go escape sequences. The
// result is one line that cannot control a terminal or reorder the text around it. Unlike [Printable], Escape does not
// truncate.
func Escape(text string) string { return escape(text, false) }

// EscapeLines is like [Escape], but keeps tabs and the line endings LF and CRLF.
func EscapeLines(text string) string { return escape(text, true) }

func escape(text string, keepLines bool) string {
	const joiners = "\u200c\u200d" // part of ordinary spelling in several scripts, and of emoji

	var b strings.Builder

	b.Grow(len(text))

	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		valid := r != utf8.RuneError || size > 1 // a correctly encoded U+FFFD has three bytes
		layout := r == '\n' || r == '\t' || strings.HasPrefix(text, "\r\n")
		visible := valid && (unicode.IsGraphic(r) || strings.ContainsRune(joiners, r))

		if visible || (keepLines && layout) {
			b.WriteString(text[:size])
		} else {
			b.WriteString(strings.Trim(strconv.Quote(text[:size]), `"`))
		}

		text = text[size:]
	}

	return b.String()
}

// ShellWord returns a text for a suggested command, so that a POSIX shell reads it as one word and runs no part of it.
func ShellWord(text string) string { return identity.ShellWord(Escape(text)) }

// ShellArgument is like [ShellWord], and also keeps the suggested command from taking the text for a flag.
func ShellArgument(text string) string { return identity.ShellArguments(Escape(text)) }
