package amqp

import (
	"errors"
	"net"

	amqp "github.com/rabbitmq/amqp091-go"
)

// hasCode reports whether the server has refused a request on a channel with this reply code. It checks the error's
// origin, because the client makes up errors with the same codes when it cannot log in.
func hasCode(err error, code int) bool {
	refusal, ok := errors.AsType[*amqp.Error](err)

	return ok && refusal.Server && refusal.Code == code
}

// isNetworkFailure reports whether the connection has failed without a refusal. The text of such an error changes with
// each attempt. The client reports a socket that fails as a frame error, a closed channel or an unexpected command, so
// every error of the client counts, except AccessRefused, which stands for a failed login.
func isNetworkFailure(err error) bool {
	if failure, ok := errors.AsType[*amqp.Error](err); ok {
		return !failure.Server && failure.Code != amqp.AccessRefused
	}

	return errors.As(err, new(*net.OpError))
}
