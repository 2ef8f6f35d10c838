package bypass

import (
	"cmp"
	"errors"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
)

// Sites are the call sites that have been reported. The zero value is ready, and safe for concurrent use.
type Sites struct{ reported sync.Map }

// ReportWrite logs, once per call site, that the handler writes without its context. h may be nil.
func (h *Handler) ReportWrite() {
	if fields, err := h.describeNewSite(); err != nil {
		h.DB.Settings.Logger.Error("Inbox saw a handler write without its context, so each attempt repeats the write; "+
			"pass msg.Context() to the statement, or inbox.WithoutTx(msg.Context()) if that is intended", err, fields)
	}
}

// ReportPublish logs, once per call site, that the handler publishes without its context. h may be nil.
func (h *Handler) ReportPublish() {
	if fields, err := h.describeNewSite(); err != nil {
		h.DB.Settings.Logger.Error("Inbox saw a handler publish without its context, so each attempt publishes again, before the commit; "+
			"give the message msg.Context(), or inbox.WithoutTx(msg.Context()) if that is intended", err, fields)
	}
}

// describeNewSite returns a nil error if there is nothing to report.
func (h *Handler) describeNewSite() (watermill.LogFields, error) {
	if h == nil {
		return nil, nil
	}

	site := callSite()
	if _, known := h.Sites.reported.LoadOrStore(site, true); known {
		return nil, nil
	}

	return h.Fields().Add(watermill.LogFields{"call_site": site}), errors.New("the context was dropped at or before " + site)
}

// callSite returns the file and line of the innermost call in the service's own code. Dependencies, such as an ORM, are
// passed over, unless the whole handler is in a dependency.
func callSite() string {
	var (
		stack        [128]uintptr
		inDependency string
	)

	callers := stack[:runtime.Callers(1, stack[:])]
	if end := slices.Index(callers, startMark); end >= 0 {
		callers = callers[:end]
	}

	for frames, more := runtime.CallersFrames(callers), true; more; {
		var frame runtime.Frame

		frame, more = frames.Next()

		switch site := frame.File + ":" + strconv.Itoa(frame.Line); {
		case isPlumbing(frame.Function):
		case strings.Contains(frame.File, "@v"), strings.Contains(frame.File, "/vendor/"):
			inDependency = cmp.Or(inDependency, site)
		default:
			return site
		}
	}

	return inDependency
}

const module = "github.com/watermill-inbox/inbox"

var plumbing = []string{"database/sql.", "reflect.", "runtime.", "sync.", module + ".", module + "/internal/", module + "/pgxinbox.", module + "/cqrsinbox."}

func isPlumbing(function string) bool {
	return slices.ContainsFunc(plumbing, func(prefix string) bool { return strings.HasPrefix(function, prefix) })
}
