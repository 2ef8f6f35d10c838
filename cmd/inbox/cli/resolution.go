package cli

import (
	"cmp"
	"fmt"
	"os/user"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

const eventsReasonHelp = "a `text` that stays on record with the events"

func (a *app) addReasonFlag(c *cobra.Command, help string) {
	c.Flags().Func("reason", help, func(text string) error {
		if len(text) > inbox.MaxReason {
			return fmt.Errorf("longer than %d bytes", inbox.MaxReason)
		}

		a.flags.reason = text

		return nil
	})
}

// login returns the name of the person who runs the command, also under sudo.
func (a *app) login() string {
	if name := cmp.Or(a.getenv("SUDO_USER"), a.getenv("USER"), a.getenv("LOGNAME"), a.getenv("USERNAME")); name != "" {
		return name
	}

	if current, err := user.Current(); err == nil {
		return current.Username
	}

	return ""
}

func (a *app) attribution() inbox.Attribution {
	return inbox.Attribution{By: a.login(), Reason: a.flags.reason}
}

// describeAuthor returns the continuation of a sentence about an action, or "" if nothing was recorded.
func describeAuthor(by, reason string) (text string) {
	if by != "" {
		text = ", by " + by
	}

	if reason != "" {
		text += ", reason: " + reason
	}

	return text
}

// shortState returns an event's state, or its resolution if it was given up, because readers would take "processed" to
// mean handled.
func shortState(e inbox.Entry) string {
	if e.Resolution != nil {
		return string(e.Resolution.Kind)
	}

	return string(e.State)
}

func describeState(e inbox.Entry) string {
	poisonCopy := describePoisonCopy(e.Event)

	switch {
	case poisonCopy != "" && !e.UnpublishedSince.IsZero():
		return poisonCopy + ", waits to be published"
	case poisonCopy != "" && e.Resolution != nil:
		return poisonCopy + ", " + shortState(e)
	case poisonCopy != "":
		return poisonCopy
	case !e.UnpublishedSince.IsZero():
		return shortState(e) + ", its messages wait to be published"
	case e.Resolution == nil && e.Original != nil:
		return shortState(e) + ", with an edited payload"
	case e.Resolution == nil:
		return shortState(e)
	case e.Resolution.Handled:
		return shortState(e) + " after it was handled, outputs not published"
	default:
		return shortState(e) + ", not handled"
	}
}

// resolutionsOf returns how an event was given up, followed by its erasure. If the erasure itself gave the event up,
// both describe the same action, so only the erasure is returned.
func resolutionsOf(e inbox.Entry) (resolutions []*inbox.Resolution) {
	if e.Resolution != nil && e.Resolution.Kind != inbox.ResolutionErased {
		resolutions = append(resolutions, e.Resolution)
	}

	if e.Erasure != nil {
		resolutions = append(resolutions, e.Erasure)
	}

	return resolutions
}

// resolution is the JSON form of a resolution. Fields are never removed or renamed.
type resolution struct {
	Kind    string    `json:"kind"`
	At      time.Time `json:"at"`
	By      string    `json:"by,omitempty"`
	Reason  string    `json:"reason,omitempty"`
	Handled bool      `json:"handled,omitempty"` // only the outputs were given up
}

func resolutionOf(r *inbox.Resolution) *resolution {
	if r == nil {
		return nil
	}

	return &resolution{string(r.Kind), r.At, r.By, r.Reason, r.Handled}
}

// attribution is the JSON form of an attribution. Fields are never removed or renamed.
type attribution struct {
	At     time.Time `json:"at"`
	By     string    `json:"by,omitempty"`
	Reason string    `json:"reason,omitempty"`
}

func attributionOf(a inbox.Attribution) attribution { return attribution(a) }
