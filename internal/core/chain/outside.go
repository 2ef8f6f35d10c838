package chain

import (
	"path"
	"runtime"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/core/attempt"
)

// Outside returns the middlewares that are calling the current function.
func Outside() (found attempt.Middlewares) {
	var pcs [256]uintptr

	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs[:])])

	for more := true; more; {
		var frame runtime.Frame

		frame, more = frames.Next()

		switch part := identify(frame); {
		case part == CircuitBreaker:
			found |= attempt.Breaker
		case part == PoisonQueue:
			found |= attempt.PoisonQueue
		case part == Unknown, !neverFails(frame):
			found |= attempt.Foreign
		}
	}

	return found
}

// libraries are the packages whose frames lie between a router and a handler, besides the inbox and Watermill's middlewares.
var libraries = []string{"runtime.", "github.com/ThreeDotsLabs/watermill/", "github.com/sony/gobreaker.", "github.com/cenkalti/backoff"}

// ownFolder is the folder of the inbox's module, as stack frames name it.
var ownFolder = func() string {
	_, file, _, _ := runtime.Caller(0)

	return file[:max(0, strings.LastIndex(file, "/internal/"))]
}()

// neverFails reports whether a frame is known to pass every message on to the handler.
func neverFails(frame runtime.Frame) bool {
	switch folder := path.Dir(frame.File); {
	case strings.HasSuffix(folder, middlewareFolder):
		return !strings.Contains(frame.Function, ".Random")
	case folder == ownFolder, folder == ownFolder+"/cqrsinbox", strings.HasPrefix(folder, ownFolder+"/internal/"):
		return true
	default:
		return slices.ContainsFunc(libraries, func(library string) bool { return strings.HasPrefix(frame.Function, library) })
	}
}
