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
	"unicode"
	"unicode/utf8"

	textunicode "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

const (
	delimiters = ",;\t|"
	headBytes  = 64 << 10 // a header must be within these bytes
	headLines  = 20       // and lines
)

// layout says where a file has its ids. A plain list has one column, and its header is in line 0.
type layout struct {
	headerLine      int
	delimiter       rune
	column, columns int
	header          []string // without surrounding space

	selects func(cells []string) (bool, error) // nil for all rows
}

// readIDFile calls add for each id in a CSV file or a plain list.
func readIDFile(file io.Reader, findColumn func(lines []string) (layout, error), add func(id string) error) error {
	text, head, err := peekText(file)
	if err != nil {
		return err
	}

	lines := strings.Split(string(head), "\n")
	if strings.ContainsAny(strings.TrimSpace(lines[0]), "\r\x00") {
		return errors.New("line 1: unknown encoding or line ends: save the file as CSV in UTF-8")
	}

	l, err := findColumn(lines[:min(len(lines), headLines)])
	if err != nil {
		return err
	}

	for range l.headerLine {
		if _, err := text.ReadString('\n'); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
	}

	return l.readRows(newCSVReader(text, l.delimiter), add)
}

// peekText decodes a file according to its byte order mark, and returns its beginning without consuming it.
func peekText(file io.Reader) (text *bufio.Reader, head []byte, err error) {
	text = bufio.NewReaderSize(transform.NewReader(file, textunicode.BOMOverride(transform.Nop)), headBytes)
	if head, err = text.Peek(headBytes); errors.Is(err, io.EOF) {
		err = nil
	}

	return text, head, err
}

func newCSVReader(text io.Reader, delimiter rune) *csv.Reader {
	r := csv.NewReader(text)
	r.Comma, r.FieldsPerRecord, r.TrimLeadingSpace = delimiter, -1, delimiter != '\t'

	return r
}

// idColumn matches the folded names that a column of event ids usually has.
var idColumn = regexp.MustCompile(`^(event|message|msg)?(id|uuid|guid)$`)

// mayBeRowID reports whether a column may be the table's own key: "id" beside any column, or "uuid" beside another id or key.
func mayBeRowID(header []string, column int) bool {
	name := bridge.FoldName(header[column])

	return slices.ContainsFunc(slices.Delete(slices.Clone(header), column, column+1), func(other string) bool {
		other = bridge.FoldName(other)

		return name == "id" && other != "" || (name == "uuid" || name == "guid") && (strings.HasSuffix(other, "id") || strings.HasSuffix(other, "key"))
	})
}

// findLayout looks for a line that names the column.
func findLayout(lines []string, column string) (layout, error) {
	isID := func(cell string) bool {
		if column != "" {
			return bridge.FoldName(cell) == bridge.FoldName(column)
		}

		return idColumn.MatchString(bridge.FoldName(cell))
	}

	for n, line := range lines {
		cells, delimiter := splitHeader(line)

		i := slices.IndexFunc(cells, isID)
		if i < 0 {
			continue
		}

		if slices.ContainsFunc(cells[i+1:], isID) || column == "" && mayBeRowID(cells, i) {
			return layout{}, fmt.Errorf("line %d: it is unclear which of the columns %q has the event ids: name it with --column", n+1, cells)
		}

		return layout{headerLine: n + 1, delimiter: delimiter, column: i, columns: len(cells), header: cells}, nil
	}

	if column != "" {
		return layout{}, fmt.Errorf("lines 1 to %d have no header with the column %q", len(lines), column)
	}

	return layout{delimiter: ',', columns: 1}, nil
}

// splitHeader splits a line at the delimiter that yields the most cells.
func splitHeader(line string) (cells []string, delimiter rune) {
	for _, d := range delimiters {
		if split, err := newCSVReader(strings.NewReader(line), d).Read(); err == nil && len(split) > len(cells) {
			cells, delimiter = split, d
		}
	}

	for i := range cells {
		cells[i] = strings.TrimSpace(cells[i])
	}

	return cells, delimiter
}

func (l layout) readRows(rows *csv.Reader, add func(id string) error) error {
	for {
		var malformed *csv.ParseError

		cells, err := rows.Read()

		switch {
		case errors.Is(err, io.EOF):
			return nil
		case errors.As(err, &malformed):
			return fmt.Errorf("line %d: %w", l.headerLine+malformed.StartLine, malformed.Err)
		case err != nil:
			return err
		case frame.MatchString(strings.Join(cells, "")):
			continue
		}

		if err := l.readRow(cells, add); err != nil {
			line, _ := rows.FieldPos(0)

			return fmt.Errorf("line %d: %w", l.headerLine+line, err)
		}
	}
}

// frame matches a blank row, and the rules and row counts around the tables that database clients print.
var frame = regexp.MustCompile(`^[\s\p{Z}]*([-+|=: ]*---[-+|=: ]*|\(\d+ rows?( affected)?\)|\d+ rows? (in set \(.*\)|selected\.))?\s*$`)

func (l layout) readRow(cells []string, add func(id string) error) error {
	id, err := l.idOf(cells)
	if err != nil {
		return err
	}

	if l.selects != nil {
		if selected, err := l.selects(cells); !selected {
			return err
		}
	}

	return add(id)
}

// isNull also knows how COPY, INTO OUTFILE and graphical clients write NULL.
func isNull(text string) bool {
	return bridge.IsPlaceholder(text) || slices.Contains([]string{`\n`, "(null)", "[null]", "<null>"}, strings.ToLower(text))
}

func isBlank(text string) bool { return strings.TrimSpace(text) == "" }

// mangled matches what spreadsheets make of numbers: 1.2E+17, 1.2E17, 1,234,567, 12.00, '12, and formulas and their errors.
var mangled = regexp.MustCompile(`^(-?\d+([.,]\d+)?[eE]\+\d+|-?\d[.,]\d+[eE]-?\d+|-?\d{1,3}([.,'\p{Zs}]\d{3})+([.,]\d+)?|-?\d+[.,]0+|'\d+|=".*"|#+|#N/A|#[A-Z/0]+[!?])$`)

// decoration matches the label of a summary row, and a Markdown fence.
var decoration = regexp.MustCompile("(?i)^((grand |sub)?totals?:?|sum:?|```.*)$")

func (l layout) idOf(cells []string) (string, error) {
	surplus := len(cells) > l.columns && !isBlank(strings.Join(cells[l.columns:], ""))

	switch {
	case l.headerLine == 0 && (surplus || strings.ContainsAny(strings.TrimSpace(cells[0]), delimiters+" ")):
		return "", errors.New("this is not a single id: put a header such as event_id above the ids (inbox import also takes --column)")
	case surplus || len(cells) <= l.column:
		return "", fmt.Errorf("the row has %d cells, but the header has %d", len(cells), l.columns)
	}

	id := strings.TrimSpace(cells[l.column])
	if decoration.MatchString(id) {
		return "", fmt.Errorf("%q is not an id: delete the line", bridge.Printable(id))
	}

	if mangled.MatchString(id) {
		return "", fmt.Errorf("%q looks like an id that a spreadsheet has reformatted: export the column as text, or use --query", bridge.Printable(id))
	}

	return id, nil
}

// checkID refuses values that no delivery would have as its id.
func checkID(id string) error {
	switch {
	case isNull(id):
		return fmt.Errorf("%q is not an id", bridge.Printable(id))
	case strings.ContainsFunc(id, func(r rune) bool { return r == utf8.RuneError || !unicode.IsPrint(r) }):
		return fmt.Errorf("%q is not printable text in UTF-8", bridge.Printable(id))
	default:
		return nil
	}
}
