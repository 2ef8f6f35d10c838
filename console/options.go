package console

import (
	"errors"
	"fmt"
	"net/http"
)

// Option configures the console. An invalid value makes [New] return an error that names the option.
type Option interface {
	apply(c *console) error
}

type optionFunc func(c *console) error

func (f optionFunc) apply(c *console) error { return f(c) }

// WithName sets the name at the top of each page, such as "billing, production", to tell inboxes apart.
// The default is "Inbox".
func WithName(name string) Option {
	return optionFunc(func(c *console) error {
		if name == "" {
			return errors.New("WithName: name is empty")
		}

		c.name = name

		return nil
	})
}

// WithUser sets the function that names a request's user, for example from a header of your login proxy. The name is
// recorded with pauses, marks and the events that the user edits, discards, cancels or erases, see [inbox.Attribution]
// and [inbox.Resolution]. By default no name is recorded. fn must be safe for concurrent use.
func WithUser(fn func(r *http.Request) string) Option {
	return optionFunc(func(c *console) error {
		if fn == nil {
			return errors.New("WithUser: function is nil")
		}

		c.user = fn

		return nil
	})
}

// WithTrustedOrigins accepts forms from pages of these origins, each of the form "scheme://host[:port]". Name the
// console's public address if a proxy replaces the Host header. By default, the console accepts only forms from the
// host that the request names.
func WithTrustedOrigins(origins ...string) Option {
	return optionFunc(func(c *console) error {
		for _, origin := range origins {
			if err := c.origins.AddTrustedOrigin(origin); err != nil {
				return fmt.Errorf("WithTrustedOrigins: %w", err)
			}
		}

		return nil
	})
}
