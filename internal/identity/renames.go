package identity

import "sync"

// Renames notices a consumer that is in use although it is also the former name of another consumer of the same source. The zero
// value is ready to use, and is safe for concurrent use.
type Renames struct {
	mu    sync.Mutex
	roles map[reader]role
}

type reader struct{ consumer, source string }

type role uint8

const (
	inUse role = 1 << iota
	replaced
)

// maxReaders bounds the memory, because producers may use any number of sources.
const maxReaders = 1024

// Note records both identities of an event, which may be equal. It returns the consumer of either that has now had both roles.
func (r *Renames) Note(current, former Event) (kept string, found bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if former.Consumer != current.Consumer && r.add(former, replaced) {
		return former.Consumer, true
	}

	return current.Consumer, r.add(current, inUse)
}

func (r *Renames) add(ev Event, added role) (hasBoth bool) {
	if r.roles == nil {
		r.roles = make(map[reader]role)
	}

	key := reader{ev.Consumer, ev.Source}
	if _, known := r.roles[key]; known || len(r.roles) < maxReaders {
		r.roles[key] |= added
	}

	return r.roles[key] == inUse|replaced
}
