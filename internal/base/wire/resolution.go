package wire

import "time"

// Resolution records that an event was given up, erased or edited. inbox.Resolution documents its fields. It is stored
// as JSON that other versions read, so fields may only be added.
type Resolution struct {
	Kind   ResolutionKind `json:"kind"`
	At     time.Time      `json:"at"`
	By     string         `json:"by,omitempty"`
	Reason string         `json:"reason,omitempty"`

	Handled bool `json:"handled,omitempty"`

	// Finished is set for an edit, and for the erasure of an event that was already processed or given up. In both
	// cases, the action itself has not given the event up. So a reader need not know the kind of action to tell whether
	// that action has given the event up.
	Finished bool `json:"finished,omitempty"`

	// OfRefusal is set for the erasure of a refused event's letter. Only the letter's last error has told its kind.
	OfRefusal bool `json:"of_refusal,omitempty"`

	// These fields come from the deleted message.
	Attempts  int    `json:"attempts,omitempty"`
	LastError string `json:"last_error,omitempty"`
}

// ResolutionKind is the action that a [Resolution] records.
type ResolutionKind string

// The kinds of resolutions. The texts are stored data.
const (
	Discarded ResolutionKind = "discarded"
	Cancelled ResolutionKind = "cancelled"
	Erased    ResolutionKind = "erased"
	Expired   ResolutionKind = "expired"

	PayloadEdited ResolutionKind = "edited"
)
