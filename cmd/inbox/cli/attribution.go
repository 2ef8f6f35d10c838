package cli

import (
	"cmp"
	"fmt"
	"os/user"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

// attribution returns who runs the command and why. The inbox records both with a change.
func (a *app) attribution() inbox.Attribution {
	return inbox.Attribution{By: a.login(), Reason: a.flags.reason}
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

// describeAuthor returns a text such as ", by ann, reason: test data", to append to a sentence about an action. It
// returns "" if neither value was recorded.
func describeAuthor(by, reason string) (text string) {
	if by != "" {
		text = ", by " + by
	}

	if reason != "" {
		text += ", reason: " + reason
	}

	return text
}
