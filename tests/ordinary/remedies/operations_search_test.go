package remedies_test

import (
	"bytes"
	"compress/gzip"
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"errors"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestTheSearchForAPerson(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "skips encoded payloads",
		sections: []string{"docs/operations.md#an-erasure-request"},
		run:      searchEncodedPayloads,
		want:     "clear",
	}})
}

// searchEncodedPayloads returns the ids of the dead letters that a search finds.
func searchEncodedPayloads(t *testing.T, s *shop) string {
	payload := []byte(strings.Repeat(`{"email":"ann@example.com"}`, 50))

	var compressed bytes.Buffer

	zipper := gzip.NewWriter(&compressed)
	require.OK(t, errors.Join(errorOf(zipper.Write(payload)), zipper.Close()))

	block, err := aes.NewCipher(make([]byte, 16))
	require.OK(t, err)

	sealer, err := cipher.NewGCMWithRandomNonce(block)
	require.OK(t, err)

	s.expected = deadLetterLines
	s.open()
	testdb.Bury(t, s.ib, "billing", "orders", errors.New("declined"),
		message.NewMessage("clear", payload),
		message.NewMessage("base64", base64.StdEncoding.AppendEncode(nil, payload)),
		message.NewMessage("compressed", compressed.Bytes()),
		message.NewMessage("encrypted", sealer.Seal(nil, nil, payload, nil)))

	matches, _, err := s.ib.SearchMessages(t.Context(), inbox.MessageQuery{Payload: "ann@example.com"})
	require.OK(t, err)

	var ids []string
	for _, match := range matches {
		ids = append(ids, match.Event.ID)
	}

	return strings.Join(ids, ", ")
}
