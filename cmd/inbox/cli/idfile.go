package cli

import (
	"bufio"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	textunicode "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// idReader reads the ids in one plain list, CSV file or JSON file. The files are exports from database clients and
// spreadsheets, so the reader skips what these tools add, and refuses a line that it could misread.
//
// The caller sets the first group of fields and calls read, which works in these steps:
//
//  1. It passes a file that begins like JSON to readJSON, which treats each object as a row.
//  2. findHeader searches the first lines for a header in which findColumn finds the id column. A file without such a
//     header is a plain list, with one id per line.
//  3. readRows reads the lines below the header. readRow checks each row, asks selects, and passes the id to add.
//
// For example, this file yields the ids a1 and a2:
//
//	Finished events        a title, which is counted in titles
//	event_id | state       the header; the delimiter is "|"
//	---------+------       a filler line, which is skipped
//	a1       | done
//	a2       | done
//	(2 rows)               another filler line
type idReader struct {
	findColumn func(header []string) (int, error) // returns -1 if no column has the ids
	selects    func(cells []string) (bool, error) // reports whether to use a row; may be nil
	add        func(id string) error              // receives each selected id
	noHeader   error                              // if not nil, the error for a file without a header

	// read sets these fields.
	header []string // nil for a plain list
	column int      // the index of the id column
	titles int      // the number of lines of text above the header
}

const (
	delimiters = ",;\t|"
	headBytes  = 64 << 10 // a file's header must be within its first headBytes bytes
	headLines  = 20       // and within its first headLines lines
)

func (r *idReader) read(file io.Reader) error {
	decoder := transform.Chain(textunicode.BOMOverride(transform.Nop), new(lineEnds))
	text := bufio.NewReaderSize(transform.NewReader(file, decoder), headBytes)

	head, err := text.Peek(headBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	if start := jsonStart.FindSubmatch(head); start != nil {
		isArray := len(start[1]) > 0

		return r.readJSON(&rowLimit{text: text}, isArray)
	}

	lines := strings.Split(string(head), "\n")
	if strings.Contains(lines[0], "\x00") {
		return errors.New("line 1: unknown encoding: save the file as CSV in UTF-8")
	}

	headerLine, delimiter, err := r.findHeader(lines[:min(len(lines), headLines)])
	if err != nil {
		return err
	}

	for n := range headerLine {
		switch _, err := text.ReadSlice('\n'); {
		case errors.Is(err, bufio.ErrBufferFull):
			return fmt.Errorf("line %d: the header is longer than %d KiB", n+1, headBytes>>10)
		case err != nil && err != io.EOF:
			return err
		}
	}

	return r.readRows(&rowLimit{text: text}, delimiter, headerLine)
}

// findHeader looks for the line that names the id column, and sets r.header and r.column from it. It returns the line's
// number, counted from 1, and its delimiter. The number is 0 for a plain list, which has no header.
func (r *idReader) findHeader(lines []string) (headerLine int, delimiter rune, err error) {
	for n, line := range lines {
		cells, delimiter := splitHeader(line)

		column, err := r.findColumn(cells)
		if err != nil {
			return 0, 0, fmt.Errorf("line %d: %w", n+1, err)
		}

		if column >= 0 {
			r.header = cells
			r.column = column

			return n + 1, delimiter, r.countTitles(lines[:n])
		}
	}

	return 0, ',', r.noHeader
}

// splitHeader splits a line at the delimiter that yields the most cells.
func splitHeader(line string) (cells []string, delimiter rune) {
	for _, d := range delimiters {
		if split, err := newCSVReader(strings.NewReader(line), d).Read(); err == nil && len(split) > len(cells) {
			cells = split
			delimiter = d
		}
	}

	return convertAll(cells, strings.TrimSpace), delimiter
}

// countTitles counts the lines of text above the header. It refuses a line with a single word in the id column,
// because that word may be an id.
func (r *idReader) countTitles(lines []string) error {
	for n, line := range lines {
		if fillerLine.MatchString(strings.Trim(strings.TrimSpace(line), `,;"`)) {
			continue
		}

		cells, _ := splitHeader(line)
		idColumnOrLast := min(r.column, len(cells)-1)
		if len(cells) > 0 && len(strings.Fields(cells[idColumnOrLast])) == 1 {
			return fmt.Errorf("line %d may have an id, but the header is in line %d: make the header the first line",
				n+1, len(lines)+1)
		}

		r.titles++
	}

	return nil
}

// fillerLine matches a blank row, Excel's sep= line, and the separator lines and row counts that database clients
// print.
var fillerLine = regexp.MustCompile(`^[\s\p{Z}]*([-+|=: ]*---[-+|=: ]*|sep=.?|\(\d+ rows?( affected)?\)|` +
	`\d+ rows? (in set \(.*\)|selected\.))?\s*$`)

func (r *idReader) readRows(text *rowLimit, delimiter rune, headerLine int) error {
	rows := newCSVReader(text, delimiter)

	for {
		var malformed *csv.ParseError

		text.rowStart = rows.InputOffset()
		cells, err := rows.Read()

		switch {
		case text.isExceeded:
			return errLongRow
		case err == io.EOF: // not errors.Is: a wrapped EOF means a broken connection, not the end of the file
			return nil
		case errors.As(err, &malformed):
			return fmt.Errorf("line %d: %w", headerLine+malformed.StartLine, malformed.Err)
		case err != nil:
			return err
		case fillerLine.MatchString(strings.Join(cells, "")):
			continue
		}

		if err := r.readRow(cells); err != nil {
			line, _ := rows.FieldPos(0)

			return fmt.Errorf("line %d: %w", headerLine+line, err)
		}
	}
}

func newCSVReader(text io.Reader, delimiter rune) *csv.Reader {
	r := csv.NewReader(text)
	r.Comma = delimiter
	r.FieldsPerRecord = -1                 // checkRow checks the number of cells
	r.TrimLeadingSpace = delimiter != '\t' // trimming tabs would swallow empty cells

	return r
}

func (r *idReader) readRow(cells []string) error {
	cells = convertAll(cells, strings.TrimSpace)

	if slices.Equal(cells, r.header) { // concatenated exports repeat their header
		return nil
	}

	if err := r.checkRow(cells); err != nil {
		return err
	}

	if r.selects != nil {
		selected, err := r.selects(cells)
		if !selected {
			return err
		}
	}

	return r.add(cells[r.column])
}

// checkRow refuses a row whose cells do not fit the header, and a row whose id is a column name, a label or a number
// that a spreadsheet has reformatted.
func (r *idReader) checkRow(cells []string) error {
	columns := max(len(r.header), 1)
	extraCells := cells[min(len(cells), columns):]
	surplus := !isBlank(strings.Join(extraCells, ""))
	missingColumns := r.header[min(len(cells), len(r.header)):]
	isShort := !isBlank(strings.Join(missingColumns, "")) // as is a part of a row that a line end in a cell has split

	switch {
	case r.header == nil && (surplus || strings.ContainsAny(cells[0], delimiters+" ")):
		return errors.New("this is not a single id: put a header such as event_id above the ids " +
			"(inbox import also takes --column, and --where to select the finished events)")
	case surplus || isShort || len(cells) <= r.column:
		return fmt.Errorf("the row has %d cells, but the header has %d: "+
			"give each row all cells, and quote a cell that contains a line end or the delimiter",
			len(cells), len(r.header))
	}

	id := cells[r.column]
	if len(id) > maxIDBytes {
		return errLongID
	}

	isColumnName := (id != "" && slices.Contains(r.header, id)) || idColumn.MatchString(bridge.FoldName(id))

	switch {
	case isColumnName:
		return errors.New("this is a new header: split the file here")
	case decoration.MatchString(id):
		return fmt.Errorf("%q is not an id: delete the line", bridge.Printable(id))
	case mangled.MatchString(id):
		return fmt.Errorf(
			"%q looks like an id that a spreadsheet has reformatted: export the column as text, or use --query",
			bridge.Printable(id))
	default:
		return nil
	}
}

// decoration matches the label of a summary row, and a Markdown fence.
var decoration = regexp.MustCompile("(?i)^((grand |sub)?totals?:?|sum:?|```.*)$")

// mangled matches what spreadsheets make of numbers: 1.2E+17, 1.2E17, 1,234,567, 12.00, '12, and formulas and their
// errors.
var mangled = regexp.MustCompile(`^(-?\d+([.,]\d+)?[eE]\+\d+|-?\d[.,]\d+[eE]-?\d+|` +
	`-?\d{1,3}([.,'\p{Zs}]\d{3})+([.,]\d+)?|-?\d+[.,]0+|` +
	`'\d+|=".*"|#+|#N/A|#[A-Z/0]+[!?])$`)
