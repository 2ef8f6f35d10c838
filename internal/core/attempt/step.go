package attempt

import "sync/atomic"

// OnceCall is a call of inbox.Once in a transaction. It is safe for concurrent use.
type OnceCall struct {
	outer *OnceCall // the step whose function has made the call, or nil
	wrote atomic.Bool
}

// NoteWrite records that the step, and so each step around it, has written in the handler's transaction.
func (s *OnceCall) NoteWrite() {
	for ; s != nil; s = s.outer {
		s.wrote.Store(true)
	}
}

// HasWritten reports whether NoteWrite was called. s may be nil.
func (s *OnceCall) HasWritten() bool { return s != nil && s.wrote.Load() }
