package cli

import (
	"fmt"
	"io"
)

// A row may have far more than its id, because the export of a table can include payloads.
const (
	maxRowBytes = 16 << 20
	maxIDBytes  = 256 << 10
)

var (
	errLongRow = fmt.Errorf("a row is longer than %d MiB: check that the input is a list of ids "+
		"and closes its quotes, or export only the ids", maxRowBytes>>20)
	errLongID = fmt.Errorf("the id is longer than %d KiB: put each id on its own line", maxIDBytes>>10)
)

// rowLimit ends the input within a row of more than maxRowBytes, which a parser would keep in memory. It limits rows
// instead of lines, because a quoted cell may have many lines, and one line of JSON may have many rows.
type rowLimit struct {
	text       io.Reader
	offset     int64 // the number of bytes that have been read
	rowStart   int64 // the offset of the current row, which the caller takes from its parser
	isExceeded bool  // for the caller, because a parser may report the cut row as malformed instead
}

func (l *rowLimit) Read(p []byte) (int, error) {
	left := l.rowStart + maxRowBytes + 1 - l.offset // one more byte shows whether the row ends
	if left <= 0 {
		l.isExceeded = true

		return 0, errLongRow
	}

	n, err := l.text.Read(p[:min(int64(len(p)), left)])
	l.offset += int64(n)

	return n, err
}
