//go:build !linux

package silence

import (
	"errors"
	"net"
)

const isSupported = false

func readState(*net.TCPConn) (state, error) { return state{}, errors.ErrUnsupported }

func closeAndKeepTelling(*net.TCPConn) {}
