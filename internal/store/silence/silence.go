// Package silence closes a connection whose peer has vanished.
//
// If a host drops all packets, Linux retransmits a statement for a quarter of an hour before it fails. A time limit
// would also end a statement that is only slow. But a slow server still acknowledges packets, so this package asks the
// kernel. While the client only waits for an answer, the kernel's keepalive probes provide those packets.
//
// A watch's timer owns the state of that watch.
package silence

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/watermill-inbox/inbox/internal/base/call"
)

// Watch follows one socket until that socket is closed.
type Watch struct {
	socket *net.TCPConn
	limit  time.Duration
	report func(error)

	silence   silence
	hasClosed atomic.Bool
}

var watches sync.Map // *Watch by *net.TCPConn

// checksPerLimit lets a limit of 42 s close a connection after about 55 s.
const checksPerLimit = 18

// Of returns the watch of a connection, and starts it if necessary. The watch closes the connection, and calls report,
// if the peer ignores a packet that was sent after a silence of limit. Of returns nil unless conn is a TCP connection
// on Linux, which may be inside TLS.
func Of(conn net.Conn, limit time.Duration, report func(error)) *Watch {
	if encrypted, ok := conn.(interface{ NetConn() net.Conn }); ok {
		conn = encrypted.NetConn()
	}

	socket, ok := conn.(*net.TCPConn)
	if !ok || !isSupported {
		return nil
	}

	found, isWatched := watches.Load(socket)
	if !isWatched {
		found, isWatched = watches.LoadOrStore(socket, &Watch{socket: socket, limit: limit, report: report})
	}

	w := found.(*Watch)
	if !isWatched {
		new(call.Repeater).Start(limit/checksPerLimit, w.check)
	}

	return w
}

// HasClosed reports whether the watch has closed its connection. A nil Watch has not.
func (w *Watch) HasClosed() bool { return w != nil && w.hasClosed.Load() }

func (w *Watch) check() (again bool) {
	state, err := readState(w.socket)
	if err != nil { // the socket is closed
		watches.Delete(w.socket)

		return false
	}

	if w.silence.isFinal(state, time.Now(), w.limit) {
		w.hasClosed.Store(true)
		closeAndKeepTelling(w.socket)

		silent := time.Since(w.silence.began).Round(time.Second)
		w.report(fmt.Errorf("%s has acknowledged nothing for %s", w.socket.RemoteAddr(), silent))
	}

	return true
}

// state is what the kernel knows about a socket.
type state struct {
	unanswered int    // the retransmissions and probes in a row that have had no answer
	acked      uint64 // the bytes that the peer has acknowledged
}

// silence follows a time in which the peer has acknowledged nothing.
//
// Its length alone proves nothing, because the pauses between retransmissions double: after a blackout of 40 s, the next
// packet can be half a minute away. So the peer must ignore a packet that was sent after the limit.
type silence struct {
	began     time.Time // of the first check that found a packet unanswered; zero if there is no silence
	last      state     // at the latest check
	atLimit   int       // the unanswered packets at the first check after the limit, or 0
	hasResent bool      // a further packet has been sent since then
}

// isFinal is called at each check. It leaves the further packet the time of one check.
func (s *silence) isFinal(current state, now time.Time, limit time.Duration) bool {
	if current.unanswered == 0 {
		*s = silence{}

		return false
	}

	wasAnswered := current.acked != s.last.acked || current.unanswered < s.last.unanswered
	s.last = current

	switch {
	case s.began.IsZero(), wasAnswered:
		*s = silence{began: now, last: current}
	case s.hasResent:
		return true
	case s.atLimit > 0:
		s.hasResent = current.unanswered > s.atLimit
	case now.Sub(s.began) >= limit:
		s.atLimit = current.unanswered
	}

	return false
}
