package cli

import (
	"strings"

	"golang.org/x/text/transform"
)

// lineEnds turns a lone CR into LF, as Excel's "CSV (Macintosh)" needs. It leaves a CR in a quoted cell, which is data.
//
// Only a quote at the start of a cell opens a quoted cell. Otherwise a stray quote, as in the title `5" disks`, would
// hide the line ends that follow it.
type lineEnds struct {
	isQuoted bool
	hasText  bool // whether the current cell has text outside quotes
}

func (l *lineEnds) Reset() { *l = lineEnds{} }

func (l *lineEnds) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	for i, b := range src {
		isLast := i == len(src)-1

		switch {
		case i == len(dst):
			return i, i, transform.ErrShortDst
		case b != '\r', l.isQuoted:
		case isLast && !atEOF: // an LF may follow
			return i, i, transform.ErrShortSrc
		case isLast, src[i+1] != '\n':
			b = '\n'
		}

		l.trackQuotes(b)
		dst[i] = b
	}

	return len(src), len(src), nil
}

// trackQuotes notes whether the byte after b is in a quoted cell. Every delimiter ends a cell, because the file's
// delimiter is not known yet.
func (l *lineEnds) trackQuotes(b byte) {
	switch {
	case b == '"' && !l.hasText: // an escaped quote is doubled, so it closes the cell and opens it again
		l.isQuoted = !l.isQuoted
	case l.isQuoted, b == ' ': // spaces may precede the opening quote
	case b == '\n', strings.IndexByte(delimiters, b) >= 0:
		l.hasText = false
	default:
		l.hasText = true
	}
}
