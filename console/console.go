package console

import (
	"cmp"
	"context"
	"embed"
	"errors"
	"fmt"
	"hash/crc32"
	"html/template"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// New returns a handler for the pages of an inbox. It can be mounted under any path that ends in a slash, with or
// without [http.StripPrefix]:
//
//	http.Handle("/inbox/", requireLogin(handler))
//
// The handler does not authenticate requests, so mount it behind your login. By default it is read-only and shows
// payloads; see [WithAuthorize] and [WithAuthorizePayloads]. New returns an error if ib is nil or an option is invalid.
func New(ib *inbox.Inbox, opts ...Option) (http.Handler, error) {
	if ib == nil {
		return nil, errors.New("console: inbox is nil")
	}

	c := &console{
		ib:          ib,
		name:        "Inbox",
		authorizers: make(map[permission]func(*http.Request) bool),
		origins:     http.NewCrossOriginProtection(),
	}

	for i, opt := range opts {
		if opt == nil {
			return nil, fmt.Errorf("console: option %d of %d is nil", i+1, len(opts))
		}

		if err := opt.apply(c); err != nil {
			return nil, fmt.Errorf("console: %w", err)
		}
	}

	return c, nil
}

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

var errOtherOrigin = problem{
	http.StatusForbidden, "The form came from another site",
	"Nothing was changed. If the console runs behind a proxy, " +
		"add its public address with console.WithTrustedOrigins or --trusted-origin.",
}

type console struct {
	ib          *inbox.Inbox
	name        string
	authorizers map[permission]func(r *http.Request) bool
	user        func(r *http.Request) string // or nil
	origins     *http.CrossOriginProtection
}

// pageTimeout is how long a page waits for the database.
const pageTimeout = 10 * time.Second

// pages maps the last element of a path to its page. Links between pages are relative, so the console need not know
// where it is mounted.
var pages = map[string]struct {
	title string
	read  func(c *console, ctx context.Context, r *http.Request) (data any, err error)
}{
	"":            {"Consumers", (*console).consumers},
	"consumer":    {"Consumer", (*console).consumer},
	"dead":        {"Dead letters", (*console).dead},
	"events":      {"Unprocessed", (*console).events},
	"event":       {"Event", (*console).event},
	"search":      {"Search", (*console).search},
	"blocked":     {"Blocked ordering keys", (*console).blocked},
	"unpublished": {"Unpublished messages", (*console).unpublished},
	"edit":        {"Edit and requeue", (*console).edit},
	"processes":   {"Processes", (*console).processes},
	"upkeep":      {"Upkeep", (*console).upkeep},
}

//go:embed style.css
var style []byte

//go:embed templates/*.html
var files embed.FS

var templates = template.Must(template.New("").Funcs(functions).ParseFS(files, "templates/*.html"))

// styleName changes with the stylesheet, so that browsers can cache it for ever.
var styleName = fmt.Sprintf("style.css?%08x", crc32.ChecksumIEEE(style))

func (c *console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := r.URL.Path[strings.LastIndexByte(r.URL.Path, '/')+1:]

	h := w.Header()
	h.Set("Content-Security-Policy",
		"default-src 'none'; style-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")

	if name == "style.css" {
		h.Set("Content-Type", "text/css; charset=utf-8")
		h.Set("Cache-Control", "public, max-age=31536000, immutable")
		_, _ = w.Write(style)

		return
	}

	h.Set("Cache-Control", "no-store")

	p, isPage := pages[name]
	do, isAction := actions[name]

	switch {
	case c.origins.Check(r) != nil:
		c.answerProblem(w, r, errOtherOrigin)
	case isPage && (r.Method == http.MethodGet || r.Method == http.MethodHead):
		ctx, cancel := context.WithTimeout(r.Context(), pageTimeout)
		defer cancel()

		data, err := p.read(c, ctx, r)
		if err != nil {
			c.answerProblem(w, r, err)

			return
		}

		c.answer(w, r, http.StatusOK, view{
			Page:  cmp.Or(name, "consumers"),
			Title: p.title,
			Done:  doneText(r),
			Data:  data,
		})
	case isAction && r.Method == http.MethodPost:
		c.runAction(w, r, do)
	case isPage || isAction:
		allowed := "POST"
		if isPage {
			allowed = "GET, HEAD"
		}
		h.Set("Allow", allowed)
		c.answerProblem(w, r, problem{
			http.StatusMethodNotAllowed, "Method not allowed", "This URL does not accept the request's method.",
		})
	default:
		c.answerProblem(w, r, problem{http.StatusNotFound, "Page not found", "Check the URL."})
	}
}

// view is what the templates get.
type view struct {
	Name, Page, Title, Style string
	May                      permissions
	Done                     string // the result of the previous action, see doneText
	Data                     any
}

// problem is an error for the reader of a page.
type problem struct {
	Status      int
	Title, Text string
}

func (p problem) Error() string { return p.Title }

// answer writes a page.
func (c *console) answer(w http.ResponseWriter, r *http.Request, status int, v view) {
	v.Name = c.name
	v.Style = styleName
	v.May = c.permissionsOf(r)

	var b strings.Builder
	if err := templates.ExecuteTemplate(&b, v.Page+".html", v); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)

		return
	}

	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(status)
	// html/template passes control and bidirectional characters through.
	_, _ = io.WriteString(w, bridge.EscapeLines(b.String()))
}

// answerProblem writes an error page or, for a refused edit, the form with the user's text.
func (c *console) answerProblem(w http.ResponseWriter, r *http.Request, err error) {
	var refused *refusedEdit
	if errors.As(err, &refused) {
		c.answer(w, r, refused.status, view{Page: "edit", Title: pages["edit"].title, Data: refused.page})

		return
	}

	var p problem
	if !errors.As(err, &p) {
		p = problem{
			http.StatusServiceUnavailable, "The database request failed", strings.TrimPrefix(err.Error(), "inbox: "),
		}
	}

	c.answer(w, r, p.Status, view{Page: "problem", Title: p.Title, Data: p})
}
