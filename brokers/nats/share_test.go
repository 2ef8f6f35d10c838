package nats

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

func TestOnlyMessagesThatStayInTheStreamAreReturned(t *testing.T) {
	t.Parallel()

	state := nats.StreamState{FirstSeq: 101, LastSeq: 100_100, Msgs: 100_000, Bytes: 10_000_000}

	for name, c := range map[string]struct {
		config   nats.StreamConfig
		sequence uint64
		want     bool
	}{
		"no limits":                      {nats.StreamConfig{MaxMsgs: -1}, 101, true},
		"purged":                         {nats.StreamConfig{}, 100, false},
		"young":                          {nats.StreamConfig{MaxAge: 2 * time.Hour}, 101, true},
		"minutes before its expiry":      {nats.StreamConfig{MaxAge: time.Hour + 5*time.Minute}, 100_100, false},
		"in the newer half":              {nats.StreamConfig{MaxMsgs: 100_000, MaxBytes: 10_000_000}, 50_101, true},
		"in the older half":              {nats.StreamConfig{MaxMsgs: 100_000}, 50_100, false},
		"in the older half of the bytes": {nats.StreamConfig{MaxBytes: 10_000_000}, 50_100, false},
		"the newest of a small stream":   {nats.StreamConfig{MaxMsgs: 1000}, 100_100, false},
		"the newest of few bytes":        {nats.StreamConfig{MaxBytes: 100_000}, 100_100, false},
		"in a stream that refuses more":  {nats.StreamConfig{MaxMsgs: 100, Discard: nats.DiscardNew}, 101, true},
		"the last of its subject":        {nats.StreamConfig{MaxMsgsPerSubject: 1}, 100_100, false},
	} {
		meta := &nats.MsgMetadata{Sequence: nats.SequencePair{Stream: c.sequence}, Timestamp: time.Now().Add(-time.Hour)}
		if got := staysIn(&nats.StreamInfo{Config: c.config, State: state}, meta); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
