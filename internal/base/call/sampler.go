package call

import "sync/atomic"

// Sampler selects the calls of a handler that get an expensive check: the first calls, and a few later calls in case
// the handler's behaviour depends on the message. The zero value is ready to use, and is safe for concurrent use.
type Sampler struct{ count atomic.Uint64 }

// Next counts a call, and reports whether it is selected.
func (s *Sampler) Next() bool {
	const first, every = 64, 1024

	n := s.count.Add(1)

	return n <= first || n%every == 0
}
