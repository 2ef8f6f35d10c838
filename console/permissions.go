package console

import (
	"fmt"
	"net/http"
)

// permission is the name of the option that grants it.
type permission string

const (
	mayChange       permission = "WithAuthorize"
	mayEdit         permission = "WithAuthorizeEdit"
	mayCancel       permission = "WithAuthorizeCancel"
	mayErase        permission = "WithAuthorizeErase"
	mayReadPayloads permission = "WithAuthorizePayloads"
)

// WithAuthorize lets a request requeue, retry and discard events, discard unpublished messages, and pause, resume and
// mark consumers (see [inbox.Inbox.MarkConsumer]), if fn returns true for it. It does not allow editing, cancelling or
// erasing. By default the console is read-only. fn must be safe for concurrent use.
func WithAuthorize(fn func(r *http.Request) bool) Option { return grant(mayChange, fn) }

// WithAuthorizeEdit lets a request edit a dead letter's payload and requeue it, if fn returns true and the request may
// read payloads. Such a user can make a handler process any payload. By default, no request may edit. fn must be safe
// for concurrent use.
func WithAuthorizeEdit(fn func(r *http.Request) bool) Option { return grant(mayEdit, fn) }

// WithAuthorizeCancel lets a request cancel waiting and delayed events, if fn returns true for it. See
// [inbox.Inbox.Cancel]. By default, no request may cancel. fn must be safe for concurrent use.
func WithAuthorizeCancel(fn func(r *http.Request) bool) Option { return grant(mayCancel, fn) }

// WithAuthorizeErase lets a request erase the data of an event in any state, if fn returns true for it. See
// [inbox.Inbox.Erase]. By default, no request may erase. fn must be safe for concurrent use.
func WithAuthorizeErase(fn func(r *http.Request) bool) Option { return grant(mayErase, fn) }

// WithAuthorizePayloads lets a request read and search payloads, metadata and ordering keys, if fn returns true for it.
// By default, only a request with another permission may read them. Event ids, errors and stack traces are always
// visible. fn must be safe for concurrent use.
func WithAuthorizePayloads(fn func(r *http.Request) bool) Option { return grant(mayReadPayloads, fn) }

func grant(p permission, fn func(r *http.Request) bool) Option {
	return optionFunc(func(c *console) error {
		if fn == nil {
			return fmt.Errorf("%s: function is nil", p)
		}

		c.authorizers[p] = fn

		return nil
	})
}

// allows reports whether a request has a permission. A permission without its option is denied, except that any other
// permission then includes the payloads. Editing also needs the permission to read payloads.
func (c *console) allows(r *http.Request, p permission) bool {
	authorize, configured := c.authorizers[p]
	if !configured {
		return p == mayReadPayloads && c.grantsAny(r)
	}

	return authorize(r) && (p != mayEdit || c.allows(r, mayReadPayloads))
}

// grantsAny reports whether some option grants its permission to a request.
func (c *console) grantsAny(r *http.Request) bool {
	for _, authorize := range c.authorizers {
		if authorize(r) {
			return true
		}
	}

	return false
}

var errForbidden = problem{
	http.StatusForbidden, "Permission denied", "You do not have the permission for this request. Nothing was changed.",
}

// permissions tells the templates which controls to show.
type permissions struct{ Change, Edit, Cancel, Erase, ReadPayloads bool }

func (c *console) permissionsOf(r *http.Request) permissions {
	return permissions{
		Change:       c.allows(r, mayChange),
		Edit:         c.allows(r, mayEdit),
		Cancel:       c.allows(r, mayCancel),
		Erase:        c.allows(r, mayErase),
		ReadPayloads: c.allows(r, mayReadPayloads),
	}
}
