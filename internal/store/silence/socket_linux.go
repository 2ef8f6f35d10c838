package silence

import (
	"cmp"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

const isSupported = true

// readState fails if the socket is closed. A peer that only reads slowly answers the probes of its full window, so a COPY
// may wait behind a lock for any time.
func readState(socket *net.TCPConn) (s state, err error) {
	err = control(socket, func(fd int) error {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		if err == nil {
			s.unanswered = int(info.Retransmits) + int(info.Probes)
			s.acked = info.Bytes_acked
		}

		return err
	})

	return s, err
}

// closeAndKeepTelling closes a socket, and lets the kernel go on resending that news. The host may only be cut off for a
// while. A reset is sent only once, and without it the server would keep the session's locks for hours.
func closeAndKeepTelling(socket *net.TCPConn) {
	const patience = 15 * time.Minute // as for an open socket; a closed socket would give up after 100 s

	_ = control(socket, func(fd int) error {
		return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(patience.Milliseconds()))
	})
	_ = socket.Close()
}

func control(socket *net.TCPConn, fn func(fd int) error) error {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}

	var fnErr error

	err = raw.Control(func(fd uintptr) { fnErr = fn(int(fd)) })

	return cmp.Or(err, fnErr)
}
