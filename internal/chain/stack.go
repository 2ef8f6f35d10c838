package chain

import (
	"reflect"
	"runtime"
	"strings"
	"sync"
)

// Parts is a set of known code that was found on a call stack.
type Parts uint16

// The code that a stack is searched for.
const (
	Retry Parts = 1 << iota
	PoisonQueue
	IgnoreErrors
	Deduplicator
	RequestHandler // a command handler of Watermill's requestreply component
	PoolWrite      // Exec or BeginTx of a sql.DB

	backoff   // the loop in which Retry waits between attempts
	poisoning // PoisonQueue, while it publishes a failed message
	boundary  // observe: the frames beyond it are outside the transaction
)

// Has reports whether the set contains part.
func (p Parts) Has(part Parts) bool { return p&part != 0 }

// Watermill's closures are identified by file, because inlining renames a closure after its caller.
var files = map[string]Parts{
	"/message/router/middleware/retry.go":         Retry,
	"/message/router/middleware/poison.go":        PoisonQueue,
	"/message/router/middleware/ignore_errors.go": IgnoreErrors,
	"/message/router/middleware/deduplicator.go":  Deduplicator,
	"/components/requestreply/handler.go":         RequestHandler,
}

var functions = map[string]Parts{
	"database/sql.(*DB).ExecContext":                PoolWrite,
	"database/sql.(*DB).BeginTx":                    PoolWrite,
	reflect.TypeFor[Parts]().PkgPath() + ".observe": boundary,

	"github.com/ThreeDotsLabs/watermill/message/router/middleware.poisonQueue.publishPoisonMessage": poisoning,
}

// partsByPC caches partAt. The size of the program bounds it.
var partsByPC sync.Map

// partAt identifies the code at a program counter from [runtime.Callers].
func partAt(pc uintptr) Parts {
	if part, ok := partsByPC.Load(pc); ok {
		return part.(Parts)
	}

	frame, _ := runtime.CallersFrames([]uintptr{pc}).Next()
	part := functions[frame.Function]

	for suffix, p := range files {
		if part == 0 && strings.HasSuffix(frame.File, suffix) {
			part = p
		}
	}

	if strings.HasPrefix(frame.Function, "github.com/cenkalti/backoff") {
		part = backoff
	}

	partsByPC.Store(pc, part)

	return part
}

// stack describes the current goroutine's frames up to the nearest boundary.
type stack struct {
	parts       Parts
	retryFrames int
	underRun    bool // false on a goroutine that the handler has started
}

func (s stack) isPoisoning() bool { return s.underRun && s.parts.Has(poisoning) }

func readStack() (s stack) {
	var pcs [256]uintptr

	for _, pc := range pcs[:runtime.Callers(2, pcs[:])] {
		part := partAt(pc)
		if part == boundary {
			s.underRun = true

			break
		}

		if part == Retry {
			s.retryFrames++
		}

		s.parts |= part
	}

	return s
}

// Callers returns the known code that is calling the current function.
func Callers() Parts { return readStack().parts }

// callerAt identifies one frame. Depth 1 is the caller of the function that calls callerAt.
func callerAt(depth int) Parts {
	var pc [1]uintptr
	if runtime.Callers(depth+2, pc[:]) == 0 {
		return 0
	}

	return partAt(pc[0])
}
