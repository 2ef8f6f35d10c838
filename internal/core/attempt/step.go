package attempt

import "sync/atomic"

// Step is a call of inbox.Once in a transaction. It is safe for concurrent use.
type Step struct {
	outer *Step // the step whose function has made the call, or nil
	wrote atomic.Bool
}

// NoteWrite records that the step, and so each step around it, has written in the handler's transaction.
func (s *Step) NoteWrite() {
	for ; s != nil; s = s.outer {
		s.wrote.Store(true)
	}
}

// HasWritten reports whether NoteWrite was called. s may be nil.
func (s *Step) HasWritten() bool { return s != nil && s.wrote.Load() }
