package cli

import (
	"fmt"
	"io"
	"regexp"

	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// headerHint notices a list of UUIDs or ULIDs whose first line is different, and so is probably a header with an
// unknown name. The line may also be an id, so it is imported all the same.
type headerHint struct {
	first         string
	hasUUIDs      bool // the list has a UUID or a ULID
	hasOtherKinds bool // a later line is neither, and does not repeat the first line
}

var ulidForm = regexp.MustCompile(`(?i)^[0-7][0-9A-HJKMNP-TV-Z]{25}$`)

func isUUIDOrULID(id string) bool { return uuid.Validate(id) == nil || ulidForm.MatchString(id) }

func (h *headerHint) note(id string) {
	switch {
	case h.first == "":
		h.first = id
	case h.hasOtherKinds, id == h.first: // concatenated exports repeat their header
	case isUUIDOrULID(id):
		h.hasUUIDs = true
	default:
		h.hasOtherKinds = true
	}
}

func (h *headerHint) warn(w io.Writer) {
	if h.hasUUIDs && !h.hasOtherKinds && !isUUIDOrULID(h.first) {
		fmt.Fprintf(w, "warning: the first line counts as an id, although all other lines are UUIDs or ULIDs; "+
			"if it is a header, pass --column %s\n", bridge.ShellWord(bridge.Printable(h.first)))
	}
}
