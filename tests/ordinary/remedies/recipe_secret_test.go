package remedies_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"

	"github.com/watermill-inbox/inbox"
)

func tokenOf(event inbox.Event, name string, secret []byte) string {
	key := inbox.KeyOf(event)

	mac := hmac.New(sha256.New, secret)
	mac.Write(key[:])
	mac.Write([]byte(name))

	return hex.EncodeToString(mac.Sum(nil))
}
