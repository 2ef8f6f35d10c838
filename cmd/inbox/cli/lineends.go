package cli

import "golang.org/x/text/transform"

// lineEnds turns a lone CR into LF, as Excel's "CSV (Macintosh)" needs. It leaves a CR between quotes, which is data.
type lineEnds struct{ isQuoted bool }

func (l *lineEnds) Reset() { l.isQuoted = false }

func (l *lineEnds) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	for i, b := range src {
		isLast := i == len(src)-1

		switch {
		case i == len(dst):
			return i, i, transform.ErrShortDst
		case b == '"':
			l.isQuoted = !l.isQuoted
		case b != '\r', l.isQuoted:
		case isLast && !atEOF: // an LF may follow
			return i, i, transform.ErrShortSrc
		case isLast, src[i+1] != '\n':
			b = '\n'
		}

		dst[i] = b
	}

	return len(src), len(src), nil
}
