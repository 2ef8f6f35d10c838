package identities_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"net/http"

	"github.com/ThreeDotsLabs/watermill/message"
)

func UnmarshalGitHub(secret []byte) func(string, *http.Request) (*message.Message, error) {
	return func(_ string, r *http.Request) (*message.Message, error) {
		body, err := io.ReadAll(http.MaxBytesReader(nil, r.Body, 25<<20))
		if err != nil {
			return nil, err
		}

		mac := hmac.New(sha256.New, secret)
		mac.Write(body)

		want := "sha256=" + hex.EncodeToString(mac.Sum(nil))
		if !hmac.Equal([]byte(r.Header.Get("X-Hub-Signature-256")), []byte(want)) {
			return nil, errors.New("invalid signature") // status 400
		}

		msg := message.NewMessage("", body)
		msg.Metadata.Set("X-GitHub-Delivery", r.Header.Get("X-GitHub-Delivery"))

		return msg, nil
	}
}
