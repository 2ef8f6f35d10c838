package main

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// sleeper waits with a kernel timer. On Linux, time.Sleep rounds waits up to whole milliseconds, which nearly doubles a short delay.
type sleeper struct {
	fd   int
	file *os.File
}

func newSleeper() (sleeper, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return sleeper{}, err
	}

	return sleeper{fd, os.NewFile(uintptr(fd), "timer")}, nil
}

func (s sleeper) sleep(d time.Duration) error {
	if err := unix.TimerfdSettime(s.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(d.Nanoseconds())}, nil); err != nil {
		return err
	}

	var expirations [8]byte

	_, err := s.file.Read(expirations[:])

	return err
}

func (s sleeper) close() error { return s.file.Close() }
