package routed

import "github.com/ThreeDotsLabs/watermill/message"

// IsAcked reports whether a message has been acked.
func IsAcked(msg *message.Message) bool { return isClosed(msg.Acked()) }

// IsNacked reports whether a message has been nacked.
func IsNacked(msg *message.Message) bool { return isClosed(msg.Nacked()) }

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}
