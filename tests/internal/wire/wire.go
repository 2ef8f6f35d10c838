// Package wire has a TCP connection between clients and a server that can fail in the ways that networks do.
package wire

import (
	"bytes"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Wire is a TCP connection to a server that can be cut, fall silent, be slow, or lead elsewhere.
type Wire struct {
	Dialed     atomic.Int64 // connections that clients have asked for
	RoundTrips atomic.Int64 // requests that a server has begun to answer
	Received   atomic.Int64 // bytes that servers have sent

	listener  net.Listener
	untilCut  atomic.Int64           // transfers, see CutAt
	lastWords atomic.Pointer[[]byte] // see VanishAfter
	slowWords atomic.Pointer[slowWords]

	mu     sync.Mutex
	target string        // empty: there is no server
	silent chan struct{} // closed when bytes pass; nil: they do
	delay  time.Duration
	open   map[net.Conn]struct{}
	host   *host
	pipes  sync.WaitGroup
}

// New returns a wire that leads to a server's address.
func New(target string) (*Wire, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}

	w := &Wire{listener: listener, target: target, host: new(host), open: make(map[net.Conn]struct{})}
	w.pipes.Go(w.accept)

	return w, nil
}

// Close ends all connections.
func (w *Wire) Close() error {
	err := w.listener.Close()

	w.Speak()
	w.Cut()
	w.pipes.Wait()

	return err
}

// Addr is what clients connect to.
func (w *Wire) Addr() string { return w.listener.Addr().String() }

func (w *Wire) accept() {
	for {
		client, err := w.listener.Accept()
		if err != nil {
			return
		}

		w.Dialed.Add(1)

		w.mu.Lock()
		server, err := w.dial()
		if err != nil {
			w.mu.Unlock()
			client.Close()

			continue
		}

		w.open[client], w.open[server] = struct{}{}, struct{}{}
		h := w.host
		h.servers = append(h.servers, server)
		w.mu.Unlock()

		var asked atomic.Bool

		w.pipes.Go(func() { w.pipe(h, client, server, func(int) { asked.Store(true) }) })
		w.pipes.Go(func() {
			w.pipe(h, server, client, func(bytes int) {
				w.Received.Add(int64(bytes))

				if asked.Swap(false) {
					w.RoundTrips.Add(1)
				}
			})
		})
	}
}

func (w *Wire) dial() (net.Conn, error) {
	if w.target == "" {
		return nil, net.ErrClosed
	}

	return net.Dial("tcp", w.target)
}

// atOnce is how many bytes pass at a time, in each direction of a connection.
const atOnce = 32 << 10

// pipe calls passing before it passes bytes on.
func (w *Wire) pipe(h *host, from, to net.Conn, passing func(bytes int)) {
	defer func() {
		if h.gone.Load() {
			_, _ = io.Copy(io.Discard, from)
			w.close(from)
		} else {
			w.close(from, to)
		}
	}()

	buffer := make([]byte, atOnce)

	for {
		n, err := from.Read(buffer)
		if n > 0 && w.untilCut.Add(-1) == 0 {
			return
		}

		w.mu.Lock()
		silent, delay := w.silent, w.delay
		w.mu.Unlock()

		if slow := w.slowWords.Load(); slow != nil && bytes.Contains(buffer[:n], slow.text) && w.slowWords.CompareAndSwap(slow, nil) {
			delay += slow.delay
		}

		time.Sleep(delay)

		if silent != nil {
			<-silent
		}

		if h.gone.Load() {
			return
		}

		if n > 0 {
			passing(n)
		}

		if text := w.lastWords.Load(); text != nil && bytes.Contains(bytes.ToLower(buffer[:n]), *text) && w.lastWords.CompareAndSwap(text, nil) {
			h.gone.Store(true)
			_, _ = to.Write(buffer[:n])
			w.Vanish()

			return
		}

		if _, failed := to.Write(buffer[:n]); err != nil || failed != nil {
			return
		}
	}
}

func (w *Wire) close(conns ...io.Closer) {
	w.mu.Lock()
	defer w.mu.Unlock()

	for _, conn := range conns {
		conn.Close()
		delete(w.open, conn.(net.Conn))
	}
}

// Cut ends all connections.
func (w *Wire) Cut() {
	w.mu.Lock()
	defer w.mu.Unlock()

	for conn := range w.open {
		conn.Close()
	}
}

// CutAt drops the n-th transfer from now, a request or a response, and ends its connection. The returned function cancels the cut,
// and reports whether it has happened.
func (w *Wire) CutAt(n int) (cancel func() (wasCut bool)) {
	w.untilCut.Store(int64(n))

	return func() bool { return w.untilCut.Swap(0) <= 0 }
}

// LeadTo makes new connections go to another server. Those that are open remain.
func (w *Wire) LeadTo(target string) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.target = target
}

// Unplug ends all connections, and closes each new connection at once, as a load balancer without a server does. The returned
// function ends the outage.
func (w *Wire) Unplug() (plugIn func()) {
	w.mu.Lock()
	target := w.target
	w.target = ""
	w.mu.Unlock()

	w.Cut()

	return func() { w.LeadTo(target) }
}

// Delay lets bytes pass only after a delay, 32 kB at a time, so that there is little bandwidth, too. 0 ends that.
func (w *Wire) Delay(d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.delay = d
}

// DelayOnce delays the next transfer that contains a text.
func (w *Wire) DelayOnce(text string, d time.Duration) {
	w.slowWords.Store(&slowWords{[]byte(text), d})
}

type slowWords struct {
	text  []byte
	delay time.Duration
}

// Hush keeps all bytes back. The sockets stay open.
func (w *Wire) Hush() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.silent = make(chan struct{})
}

// Speak lets them pass again.
func (w *Wire) Speak() {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.silent != nil {
		close(w.silent)
		w.silent = nil
	}
}
