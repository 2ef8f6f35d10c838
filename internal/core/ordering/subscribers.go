package ordering

import "github.com/ThreeDotsLabs/watermill/message"

// Keyed says whether a subscriber's tickets have ordering keys. The subscribers of brokers/ embed it, which adds
// nothing to their public API.
type Keyed bool

func (k Keyed) hasKeys() bool { return bool(k) }

// Sequence marks a subscriber whose messages share one ordering key, unless they have a key of their own.
type Sequence struct{ message.Subscriber }

func (Sequence) hasKeys() bool { return true }

// HasKeys reports whether a subscriber is known to give its messages ordering keys.
func HasKeys(sub message.Subscriber) bool {
	keyed, ok := sub.(interface{ hasKeys() bool })

	return ok && keyed.hasKeys()
}
