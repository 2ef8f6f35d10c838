package chain

import (
	"database/sql"
	"path"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/inspect"
	"github.com/watermill-inbox/inbox/internal/core/attempt"
	"github.com/watermill-inbox/inbox/internal/core/publish"
)

// This file recognises known code on the call stack. identify maps one frame to one of the [Parts], and there are three
// ways to use it:
//
//	readStack  collects the parts up to the nearest call of observe, which encloses the handler
//	callerAt   identifies a single frame, which is cheap enough for every call of the context's Done
//	Outside    looks at the whole stack, for the middlewares in front of the inbox

// Parts is a set of known code that ran around or in a handler.
type Parts uint16

// Watermill's middlewares.
const (
	Retry          = Parts(inspect.Retry)
	PoisonQueue    = Parts(inspect.PoisonQueue)
	IgnoreErrors   = Parts(inspect.IgnoreErrors)
	Deduplicator   = Parts(inspect.Deduplicator)
	CircuitBreaker = Parts(inspect.CircuitBreaker)
	Timeout        = Parts(inspect.Timeout)
	Unknown        = Parts(inspect.UnknownMiddleware)
)

// Other code. All parts except OuterTx are found on the call stack.
const (
	RequestHandler = Unknown << (1 + iota) // a command handler of Watermill's requestreply component
	PoolWrite                              // Exec or BeginTx of database/sql
	OuterTx                                // a lookup of a transaction that was in the context before the inbox began its own

	backoff    // the loop in which Retry waits between attempts
	nameLookup // message.SubscriberNameFromCtx
	poisoning  // PoisonQueue, while it publishes a failed message
	publishing // Publish of inbox.Publisher
	boundary   // observe: the frames beyond it are outside the transaction
)

// Has reports whether the set contains part.
func (p Parts) Has(part Parts) bool { return p&part != 0 }

var functions = map[string]Parts{
	nameOf((*sql.DB).ExecContext):         PoolWrite,
	nameOf((*sql.DB).BeginTx):             PoolWrite,
	nameOf((*sql.Tx).ExecContext):         PoolWrite,
	nameOf((*publish.Publisher).Publish):  publishing,
	nameOf(message.SubscriberNameFromCtx): nameLookup,

	reflect.TypeFor[Parts]().PkgPath() + ".observe": boundary, // nameOf(observe) would be an initialization cycle
}

// isWatermillSQLs reports whether a context key belongs to watermill-sql, whose subscriber passes its transaction on.
func isWatermillSQLs(key any) bool {
	return strings.HasPrefix(reflect.TypeOf(key).PkgPath(), "github.com/ThreeDotsLabs/watermill-sql/")
}

func nameOf(function any) string {
	return runtime.FuncForPC(reflect.ValueOf(function).Pointer()).Name()
}

// identify returns the part to which a frame belongs, or 0.
func identify(frame runtime.Frame) Parts {
	switch folder := path.Dir(frame.File); {
	case strings.HasSuffix(folder, inspect.MiddlewareFolder):
		return Parts(inspect.IdentifyMiddleware(frame.Function))
	case strings.HasSuffix(folder, "/components/requestreply") && strings.Contains(frame.Function, ".NewCommandHandler"):
		return RequestHandler
	case strings.HasPrefix(frame.Function, "github.com/cenkalti/backoff"):
		return backoff
	default:
		return functions[frame.Function]
	}
}

// partsByPC caches partAt. The size of the program bounds it.
var partsByPC sync.Map

// partAt identifies the code at a program counter from [runtime.Callers].
func partAt(pc uintptr) Parts {
	if part, ok := partsByPC.Load(pc); ok {
		return part.(Parts)
	}

	frame, _ := runtime.CallersFrames([]uintptr{pc}).Next()
	part := identify(frame)
	partsByPC.Store(pc, part)

	return part
}

// stack describes the current goroutine's frames up to the nearest boundary.
type stack struct {
	parts        Parts
	retryFrames  int
	underObserve bool // observe is on the stack; false on a goroutine that the handler has started
}

func (s stack) isPoisoning() bool { return s.underObserve && s.parts.Has(poisoning) }

// readStack describes the stack of its caller, from the innermost frame outwards.
func readStack() (s stack) {
	var (
		pcs    [256]uintptr
		callee Parts
	)

	for _, pc := range pcs[:runtime.Callers(2, pcs[:])] {
		part := partAt(pc)
		if part == boundary {
			s.underObserve = true

			break
		}

		if part == Retry {
			s.retryFrames++
		}

		if part == PoisonQueue && callee == nameLookup {
			s.parts |= poisoning
		}

		s.parts |= part
		callee = part
	}

	return s
}

// callerAt identifies one frame. Depth 1 is the caller of the function that calls callerAt.
func callerAt(depth int) Parts {
	var pc [1]uintptr
	if runtime.Callers(depth+2, pc[:]) == 0 {
		return 0
	}

	return partAt(pc[0])
}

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

// libraries are the packages whose frames lie between a router and a handler, besides the inbox and Watermill's
// middlewares.
var libraries = []string{
	"runtime.",
	"github.com/ThreeDotsLabs/watermill/",
	"github.com/sony/gobreaker.",
	"github.com/cenkalti/backoff",
}

// ownFolder is the folder of the inbox's module, as stack frames name it.
var ownFolder = func() string {
	_, file, _, _ := runtime.Caller(0)

	return file[:max(0, strings.LastIndex(file, "/internal/"))]
}()

// neverFails reports whether a frame is known to pass every message on to the handler.
func neverFails(frame runtime.Frame) bool {
	switch folder := path.Dir(frame.File); {
	case strings.HasSuffix(folder, inspect.MiddlewareFolder):
		return !strings.Contains(frame.Function, ".Random") // RandomFail and RandomPanic may skip the handler
	case folder == ownFolder, folder == ownFolder+"/cqrsinbox", strings.HasPrefix(folder, ownFolder+"/internal/"):
		return true
	default:
		return slices.ContainsFunc(libraries, func(library string) bool {
			return strings.HasPrefix(frame.Function, library)
		})
	}
}
