package archive

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"

	"github.com/watermill-inbox/inbox"
)

// lineReader reads the rows of an object. It needs as much memory as the longest row that is wanted.
type lineReader struct {
	buf    *bufio.Reader
	number int // the number of the current line
}

func newLineReader(r io.Reader) *lineReader {
	return &lineReader{buf: bufio.NewReaderSize(r, lineBuffer)}
}

// next returns the next row whose key is wanted, or io.EOF after the last one.
func (l *lineReader) next(wanted func(inbox.Key) bool) (inbox.Entry, error) {
	for {
		l.number++

		if key, ok := l.peekKey(); ok && !wanted(key) {
			if err := l.skip(); err != nil {
				return inbox.Entry{}, err
			}

			continue
		}

		raw, err := l.read()
		if err != nil {
			return inbox.Entry{}, err
		}

		var decoded line
		if err := json.Unmarshal(raw, &decoded); err != nil {
			return inbox.Entry{}, err
		}

		// The first line must be a header. Concatenated objects have further headers.
		isHeader := l.number == 1 || decoded.Format != ""
		if isHeader {
			if err := decoded.checkHeader(); err != nil {
				return inbox.Entry{}, err
			}

			continue
		}

		e, err := decoded.entry()
		if err != nil || wanted(e.Key) {
			return e, err
		}
	}
}

// peekKey reads the key at the position where [lineWriter] puts it, so that rows that are not wanted need no decoding.
func (l *lineReader) peekKey() (key inbox.Key, ok bool) {
	const before, length = `{"key":"`, 36 // a key is written as a UUID of 36 characters

	if l.number == 1 {
		return key, false // the first line is a header
	}

	head, err := l.buf.Peek(len(before) + length + 1)
	if err != nil || string(head[:len(before)]) != before || head[len(head)-1] != '"' {
		return key, false
	}

	err = key.Scan(string(head[len(before) : len(head)-1]))

	return key, err == nil
}

// read returns a whole line, which is valid until the next call.
func (l *lineReader) read() ([]byte, error) {
	var long []byte // the beginning of a line that is longer than the buffer

	piece, err := l.buf.ReadSlice('\n')
	for errors.Is(err, bufio.ErrBufferFull) {
		long = append(long, piece...)
		piece, err = l.buf.ReadSlice('\n')
	}

	if long != nil {
		piece = append(long, piece...)
	}

	return piece, checkLineEnd(piece, err)
}

func (l *lineReader) skip() error {
	piece, err := l.buf.ReadSlice('\n')
	for errors.Is(err, bufio.ErrBufferFull) {
		_, err = l.buf.ReadSlice('\n')
	}

	return checkLineEnd(piece, err)
}

// checkLineEnd returns the error of reading a line, of which begun is a part. If the object ends in the middle of the
// line, it returns io.ErrUnexpectedEOF instead of io.EOF.
func checkLineEnd(begun []byte, err error) error {
	if errors.Is(err, io.EOF) && len(begun) > 0 {
		return io.ErrUnexpectedEOF
	}

	return err
}
