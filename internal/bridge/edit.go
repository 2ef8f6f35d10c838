package bridge

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
)

// CheckEdit returns an error if an operator's edit of a payload looks like a mistake. The error does not quote the
// payload.
func CheckEdit(original, edited []byte) error {
	if len(bytes.TrimSpace(edited)) == 0 {
		return errors.New("the edited payload is empty")
	}

	var syntax *json.SyntaxError
	if json.Valid(original) && errors.As(json.Unmarshal(edited, new(json.RawMessage)), &syntax) {
		lines := bytes.Split(edited[:syntax.Offset], []byte("\n"))
		column := len(bytes.Runes(lines[len(lines)-1]))

		return fmt.Errorf("the edited payload is no longer valid JSON (line %d, column %d)", len(lines), column)
	}

	return nil
}
