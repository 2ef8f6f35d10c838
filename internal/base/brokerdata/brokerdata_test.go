package brokerdata_test

import (
	"context"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/brokerdata"
)

type key string

func init() {
	brokerdata.Register[int64]("offset", key("offset"))
	brokerdata.Register[[]byte]("key", key("key"))
	brokerdata.Register[time.Time]("time", key("time"))
}

func TestRestoreReturnsTheRegisteredValues(t *testing.T) {
	t.Parallel()

	for _, c := range []struct {
		key         key
		value, want any
	}{
		{"offset", int64(math.MaxInt64), int64(math.MaxInt64)},
		{"key", []byte{0, 0xff}, []byte{0, 0xff}},
		{"key", []byte{}, []byte{}},
		{"key", []byte(nil), []byte(nil)},
		{"time", time.Unix(1, 2).UTC(), time.Unix(1, 2).UTC()},
		{"time", time.Unix(1<<40, 0), nil},
		{"tenant", "acme", nil},
	} {
		restored := brokerdata.Restore(t.Context(), brokerdata.Encode(context.WithValue(t.Context(), c.key, c.value)))

		for _, k := range []key{"offset", "key", "time", "tenant"} {
			if got := restored.Value(k); k == c.key && !reflect.DeepEqual(got, c.want) || k != c.key && got != nil {
				t.Errorf("after storing %#v as %s, %s is %#v", c.value, c.key, k, got)
			}
		}
	}
}

func TestRestoreSkipsDamagedAndUnknownValues(t *testing.T) {
	t.Parallel()

	restored := brokerdata.Restore(t.Context(), []byte(`{"key":1,"newer":true,"offset":7}`))
	if restored.Value(key("key")) != nil || restored.Value(key("offset")) != int64(7) {
		t.Errorf("got %v", restored)
	}
}
