package servers

import (
	"errors"
	"fmt"
	"syscall"
)

// Freeze suspends the server with SIGSTOP. Its connections stay open, and the kernel accepts new connections, but nothing
// answers. Kill also ends a frozen server.
func (s *instance) Freeze() error { return s.signalServer(syscall.SIGSTOP) }

// Thaw lets a frozen server continue.
func (s *instance) Thaw() error { return s.signalServer(syscall.SIGCONT) }

// signalServer signals the server's process and its descendants, but not the processes that it depends on.
func (s *instance) signalServer(sig syscall.Signal) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.processes) == 0 || !s.processes[len(s.processes)-1].alive() {
		return fmt.Errorf("signalling %s: it is not running", s.name)
	}

	server := s.processes[len(s.processes)-1].cmd.Process
	failed := server.Signal(sig)

	for _, child := range descendants(server.Pid) {
		if err := syscall.Kill(child, sig); !errors.Is(err, syscall.ESRCH) {
			failed = errors.Join(failed, err)
		}
	}

	return failed
}
