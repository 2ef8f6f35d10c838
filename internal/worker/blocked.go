package worker

import (
	"github.com/watermill-inbox/inbox/internal/base/call"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

// nameOrderingKey returns the printable ordering key of a message that is about to block it, since the table has only its hash.
// It returns "" if the user's function no longer finds that key, for example because it needs the broker's context.
func (d *delivery) nameOrderingKey() (name string) {
	s := d.sub
	if d.keySource == nil {
		return ""
	}

	d.keySource.SetContext(s.routedContext(s.life.messages))

	_ = call.Recover(func() error { // a panic only costs the name
		if key := s.settings.OrderingKey(d.keySource); store.OrderingKeyOf(s.queue, key) == d.row.orderingKey {
			name = identity.Printable(key)
		}

		return nil
	})

	return name
}
