package advice

import (
	"sync"
	"sync/atomic"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// maxReaders bounds the memory of Renames, because producers may use any number of sources.
const maxReaders = 1024

// Renames detects a consumer that is still in use although it is also the former name of another consumer of the same
// source. For example, "billing" was renamed to "invoices", but a handler named "billing" still reads the same topic.
// The zero value is ready to use, and is safe for concurrent use.
type Renames struct {
	roles   sync.Map // *atomic.Uint32 by reader
	readers atomic.Int64
}

// reader is a consumer of one source.
type reader struct{ consumer, source string }

// The roles that a reader has had.
const (
	inUse    uint32 = 1 << iota // it was an event's current identity
	replaced                    // it was an event's former identity, see inbox.WithFormerIdentity
)

// Note records both identities of an event, which may be equal, and warns if a consumer has now had both roles.
func (r *Renames) Note(log *Log, current, former identity.Event) {
	if former.Consumer != current.Consumer && r.add(former, replaced) {
		log.Warn(FormerNameInUse, former.Consumer)
	} else if r.add(current, inUse) {
		log.Warn(FormerNameInUse, current.Consumer)
	}
}

// add records a role of an event's reader, and reports whether the reader has had both roles.
func (r *Renames) add(ev identity.Event, role uint32) bool {
	key := reader{ev.Consumer, ev.Source}

	roles, known := r.roles.Load(key)
	if !known {
		if r.readers.Load() >= maxReaders {
			return false
		}

		roles, known = r.roles.LoadOrStore(key, new(atomic.Uint32))
		if !known {
			r.readers.Add(1)
		}
	}

	earlier := roles.(*atomic.Uint32).Or(role)

	return (earlier | role) == (inUse | replaced)
}
