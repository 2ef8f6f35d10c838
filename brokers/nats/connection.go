package nats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/nats-io/nats.go"

	"github.com/watermill-inbox/inbox/brokers/internal/preset"
	"github.com/watermill-inbox/inbox/brokers/internal/wait"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

const (
	// The presets leave a server that has stopped answering after 15 to 20 s. The client's defaults take 4 to 6
	// minutes.
	pingInterval = 5 * time.Second
	maxPingsOut  = 3
	// writeTimeout limits a write to such a server. The write holds the client's lock, and so delays the pings.
	writeTimeout = 15 * time.Second

	// requestTimeout is the client's default for JetStream requests.
	requestTimeout = 5 * time.Second
)

var errDisconnected = errors.New("not connected to a server")

// connect returns a connection that reconnects without limit, unless an option sets MaxReconnects. It also keeps trying
// while the server refuses its credentials, as during a rotation. The functions in client run in order, after opts.
func connect(servers string, opts []nats.Option, client ...func(*nats.Options)) (*nats.Conn, error) {
	opts = append([]nats.Option{nats.MaxReconnects(-1), nats.IgnoreAuthErrorAbort()}, opts...)
	for _, configure := range client {
		opts = append(opts, func(o *nats.Options) error {
			configure(o)
			return nil
		})
	}

	conn, err := nats.Connect(servers, opts...)
	if errors.As(err, new(*url.Error)) { // its text would show the password
		return nil, errInvalidURL
	}

	if err != nil {
		return nil, fmt.Errorf("cannot connect: %w", err)
	}

	return conn, nil
}

// presetOptions make the client leave a frozen or unreachable server.
func presetOptions() []nats.Option {
	return []nats.Option{
		nats.PingInterval(pingInterval), nats.MaxPingsOutstanding(maxPingsOut),
		nats.FlusherTimeout(writeTimeout), nats.ReconnectOnFlusherError(),
	}
}

// clientEvents receives the callbacks of a subscriber's client, and passes them on to the user's callbacks.
type clientEvents struct {
	logger   watermill.LoggerAdapter
	nextLoss atomic.Pointer[disconnect]
	logged   preset.LogLimit // limits the logging of asynchronous errors, which can occur for every message
}

// disconnect is the next loss of the connection. Watchers wait for happened, and then load the following disconnect.
type disconnect struct {
	happened chan struct{}
	cause    error // set before happened is closed
}

func newClientEvents(logger watermill.LoggerAdapter) *clientEvents {
	e := &clientEvents{logger: logger}
	e.nextLoss.Store(&disconnect{happened: make(chan struct{})})

	return e
}

// install wraps the callbacks in o, so it must run after the user's options have set them.
func (e *clientEvents) install(o *nats.Options) {
	onDisconnect := o.DisconnectedErrCB
	onError := o.AsyncErrorCB
	deprecated := o.DisconnectedCB // the client ignores it once DisconnectedErrCB is set

	o.DisconnectedErrCB = func(conn *nats.Conn, err error) {
		d := e.nextLoss.Swap(&disconnect{happened: make(chan struct{})})
		d.cause = cmp.Or(err, errDisconnected)
		close(d.happened)

		if onDisconnect != nil {
			onDisconnect(conn, err)
		} else if deprecated != nil {
			deprecated(conn)
		}
	}

	o.AsyncErrorCB = func(conn *nats.Conn, sub *nats.Subscription, err error) {
		broken := errors.As(err, new(*net.OpError)) || errors.Is(err, io.EOF) // the subscriptions log a lost connection
		senderHandlesIt := strings.Contains(err.Error(), `"$JS.API.CONSUMER.CREATE.`) ||
			strings.Contains(err.Error(), `"$JS.API.STREAM.INFO.`)
		expectedDenial := errors.Is(err, nats.ErrPermissionViolation) && (isHarmlessDenial(err) || senderHandlesIt)

		if !broken && !expectedDenial && e.logged.Due(nil, time.Now()) {
			bridge.LogError(e.logger, "nats-client-error", err, nil)
		}

		if onError != nil {
			onError(conn, sub, err)
		}
	}
}

// checkConnected returns an error, with the last known cause, unless the client is connected.
func checkConnected(conn *nats.Conn) error {
	if conn.IsConnected() {
		return nil
	}

	if last := conn.LastError(); last != nil {
		return fmt.Errorf("%w: %w", errDisconnected, last)
	}

	return errDisconnected
}

// ping makes a round trip to the server. It returns when ctx ends, even if a dial or a write holds the client's lock.
func ping(ctx context.Context, conn *nats.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	return wait.Answer(ctx, "waiting for the server", func() error {
		if err := checkConnected(conn); err != nil {
			return err
		}

		return conn.FlushWithContext(ctx)
	})
}
