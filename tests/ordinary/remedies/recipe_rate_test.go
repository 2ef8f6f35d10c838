package remedies_test

import (
	"hash/crc32"
	"strconv"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

func fiveKeys(msg *message.Message) string {
	return strconv.Itoa(int(crc32.ChecksumIEEE(msg.Payload) % 5))
}

func afterPause(pause time.Duration, h message.NoPublishHandlerFunc) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		select {
		case <-time.After(pause):
			return h(msg)
		case <-msg.Context().Done():
			return msg.Context().Err()
		}
	}
}
