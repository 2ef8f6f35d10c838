package wire

import (
	"errors"
	"net"

	"golang.org/x/sys/unix"
)

// Blackout makes the kernel drop every packet that the clients send on the open connections, so not even TCP answers
// them. New connections work, as after a failover. end lets the packets pass again.
func (w *Wire) Blackout() (end func() error, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	var clients []*net.TCPConn

	for conn := range w.open {
		if conn.LocalAddr().String() == w.Addr() {
			clients = append(clients, conn.(*net.TCPConn))
		}
	}

	onEach := func(change func(fd int) error) (err error) {
		for _, client := range clients {
			_ = client.SetKeepAlive(false) // a probe of this side would tell the client that the host is there

			if raw, rawErr := client.SyscallConn(); rawErr == nil {
				_ = raw.Control(func(fd uintptr) { err = errors.Join(err, change(int(fd))) }) // the client may have left
			}
		}

		return err
	}

	dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	detach := func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0) }

	return func() error { return onEach(detach) },
		onEach(func(fd int) error {
			return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll)
		})
}
