package nats

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

func TestOnlyMessagesThatStayInTheStreamAreReturned(t *testing.T) {
	t.Parallel()

	state := nats.StreamState{FirstSeq: 101, LastSeq: 200, Msgs: 100, Bytes: 10_000}

	for name, c := range map[string]struct {
		config   nats.StreamConfig
		sequence uint64
		want     bool
	}{
		"no limits":                      {nats.StreamConfig{MaxMsgs: -1}, 101, true},
		"purged":                         {nats.StreamConfig{}, 100, false},
		"young":                          {nats.StreamConfig{MaxAge: 2 * time.Hour}, 101, true},
		"about to expire":                {nats.StreamConfig{MaxAge: time.Hour + time.Second}, 200, false},
		"in the newer half":              {nats.StreamConfig{MaxMsgs: 100, MaxBytes: 10_000}, 151, true},
		"in the older half":              {nats.StreamConfig{MaxMsgs: 100}, 150, false},
		"in the older half of the bytes": {nats.StreamConfig{MaxBytes: 10_000}, 150, false},
		"in a stream that refuses more":  {nats.StreamConfig{MaxMsgs: 100, Discard: nats.DiscardNew}, 101, true},
		"the last of its subject":        {nats.StreamConfig{MaxMsgsPerSubject: 1}, 200, false},
	} {
		meta := &nats.MsgMetadata{Sequence: nats.SequencePair{Stream: c.sequence}, Timestamp: time.Now().Add(-time.Hour)}
		if got := staysIn(&nats.StreamInfo{Config: c.config, State: state}, meta); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
