package amqp

import (
	"crypto/x509"
	"fmt"
	"net"
	"syscall"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

func TestIsNetworkFailure(t *testing.T) {
	t.Parallel()

	for name, tc := range map[string]struct {
		err  error
		want bool
	}{
		"no server listens":        {&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}, true},
		"the socket was closed":    {&amqp.Error{Code: amqp.FrameError, Reason: "EOF"}, true},
		"the connection has ended": {amqp.ErrClosed, true},
		"the password is wrong":    {amqp.ErrCredentials, false},
		"the certificate is wrong": {x509.UnknownAuthorityError{}, false},
		"the queue is missing":     {&amqp.Error{Code: amqp.NotFound, Server: true}, false},
	} {
		if got := isNetworkFailure(fmt.Errorf("cannot connect: %w", tc.err)); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}
