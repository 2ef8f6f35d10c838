package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
)

// jsonStart matches the beginning of a JSON array or object, and captures the bracket of an array. A quote must follow
// the brace of an object, because a GUID may also begin with a brace.
var jsonStart = regexp.MustCompile(`^\s*(?:(\[)\s*[\[\]{"]|\{\s*")`)

// readJSON reads an array or a stream of objects as rows.
func (r *idReader) readJSON(text *rowLimit, array bool) error {
	objects := json.NewDecoder(text)
	if array {
		_, _ = objects.Token() // jsonStart has matched the bracket
	}

	for n := 1; objects.More(); n++ {
		text.rowStart = objects.InputOffset()

		err := r.readObject(objects)
		if text.isExceeded {
			err = errLongRow
		}

		if err != nil {
			return fmt.Errorf("object %d: %w", n, err)
		}
	}

	if array && !nextIs(objects, ']') {
		return errors.New("the JSON array is incomplete")
	}

	if _, err := objects.Token(); err != io.EOF {
		return errors.New("the file continues after the JSON: split it there")
	}

	return nil
}

func nextIs(objects *json.Decoder, want json.Delim) bool {
	token, err := objects.Token()

	return err == nil && token == want
}

// readObject reads the next object as a row. Its field names serve as the header, so the id column is searched again
// whenever the names differ from those of the previous object.
func (r *idReader) readObject(objects *json.Decoder) error {
	names, cells, ok := decodeFields(objects)
	if !ok {
		return errors.New(`want a JSON object such as {"event_id": "a"}; the file may be incomplete`)
	}

	if r.header == nil || !slices.Equal(names, r.header) {
		column, err := r.findColumn(names)

		switch {
		case err != nil:
			return err
		case column < 0:
			return fmt.Errorf("the id is empty or not among the fields %q "+
				"(inbox import takes --column, and --where to select the finished events)", names)
		// Only inbox import sets selects. It needs the same fields in every object, because an omitted field may mean
		// that the event is unfinished.
		case r.header != nil && r.selects != nil:
			return fmt.Errorf("it has the fields %q, but the first object has %q", names, r.header)
		}

		r.header = names
		r.column = column
	}

	if jsonStart.MatchString(cells[r.column]) {
		return errors.New("the id is neither a string nor a number")
	}

	err := r.readRow(cells)
	if missing, ok := errors.AsType[missingColumnError](err); ok { // JSON has no header to blame
		return fmt.Errorf("it has the fields %q, but --where needs %q", names, missing.name)
	}

	return err
}

// decodeFields reads the next object, and returns its field names and values. Unlike decoding into a map, it keeps
// repeated names and all digits of numbers. A null becomes an empty cell.
func decodeFields(objects *json.Decoder) (names, cells []string, ok bool) {
	if !nextIs(objects, '{') {
		return nil, nil, false
	}

	for objects.More() {
		var value json.RawMessage

		name, err := objects.Token()
		if err != nil || objects.Decode(&value) != nil {
			return nil, nil, false
		}

		var cell string
		if json.Unmarshal(value, &cell) != nil {
			cell = string(value)
		}

		names = append(names, fmt.Sprint(name))
		cells = append(cells, cell)
	}

	return names, cells, nextIs(objects, '}')
}
