package deployment

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// tap is a proxy that counts the events which a broker sends. A count in the consumer would miss the deliveries that a preset
// returns without calling a handler.
type tap struct {
	net.Listener

	mu         sync.Mutex
	deliveries map[string]int // by payload
}

func startTap(t *testing.T, broker string) *tap {
	t.Helper()

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	running.CloseLater(t, listener, err)

	tp := &tap{Listener: listener, deliveries: make(map[string]int)}

	go func() {
		for {
			client, err := tp.Accept()
			if err != nil {
				return
			}

			go tp.forward(client, broker)
		}
	}()

	return tp
}

// forward returns when either side closes its connection.
func (tp *tap) forward(client net.Conn, broker string) {
	defer client.Close()

	server, err := net.Dial("tcp", broker)
	if err != nil {
		return
	}

	go func() {
		defer server.Close()

		_, _ = io.Copy(server, client)
	}()

	for sent := bufio.NewReader(io.TeeReader(server, client)); ; {
		chunk, err := sent.ReadBytes('}')
		if err != nil {
			return
		}

		if _, payload, found := bytes.Cut(chunk, []byte(`{"Number":`)); found {
			tp.mu.Lock()
			tp.deliveries[string(payload)]++
			tp.mu.Unlock()
		}
	}
}

// count returns the number of delivered events, their deliveries, and the most deliveries of one event.
func (tp *tap) count() (events, deliveries, most int) {
	tp.mu.Lock()
	defer tp.mu.Unlock()

	for _, n := range tp.deliveries {
		deliveries, most = deliveries+n, max(most, n)
	}

	return len(tp.deliveries), deliveries, most
}
