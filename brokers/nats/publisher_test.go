package nats

import (
	"net/http"
	"strings"
	"testing"
)

func TestAHeaderNameIsWhatHTTPAccepts(t *testing.T) {
	t.Parallel()

	keys := []string{"", "shop:region", "región", "_watermill_message_uuid"}
	for char := range 256 {
		keys = append(keys, string([]byte{'a', byte(char)}))
	}

	for _, key := range keys {
		var written strings.Builder

		if err := (http.Header{key: {"value"}}).Write(&written); err != nil { // drops an invalid key
			t.Fatal(err)
		}

		if got, want := isHeaderName(key), written.Len() > 0; got != want {
			t.Errorf("key %q: got %t, want %t", key, got, want)
		}
	}
}
