package amqp

import (
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strconv"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	// soleNodeTimeout is the client library's default for connecting and logging in.
	soleNodeTimeout = 30 * time.Second
	// listedNodeTimeout applies if there are other nodes to try. A frozen node accepts connections and never answers.
	listedNodeTimeout = 10 * time.Second
)

// errURL replaces the parser's error, which would show the password.
var errURL = errors.New("the URL must have the form amqp[s]://user:password@host:port/vhost; " +
	"separate the URLs of several nodes with commas")

// nextURL finds the separator in a list of URLs. A comma without a scheme may be part of a password or a vhost.
var nextURL = regexp.MustCompile(`\s*,\s*(amqps?://)`)

// node is a member of a RabbitMQ cluster.
type node struct {
	url     string
	addr    string // for errors and logs, without credentials
	timeout time.Duration
}

// parseNodes parses a comma-separated list of URLs. hasTLS tells whether the client's configuration has TLS settings.
func parseNodes(list string, hasTLS bool) ([]node, error) {
	urls := strings.Split(nextURL.ReplaceAllString(list, "\n$1"), "\n")
	nodes := make([]node, len(urls))

	var first amqp.URI

	for i, url := range urls {
		uri, err := amqp.ParseURI(url)
		if err != nil || strings.Contains(uri.Host, ",") {
			return nil, errURL
		}

		if i == 0 {
			first = uri
		}

		if uri.Scheme != first.Scheme || uri.Vhost != first.Vhost {
			return nil, errors.New("the URLs of all nodes must have the same scheme and vhost")
		}

		urlHasTLS := uri.CertFile+uri.KeyFile+uri.CACertFile+uri.ServerName != ""
		if uri.Scheme == "amqp" && (hasTLS || urlHasTLS) {
			return nil, errors.New("TLS is configured, but an amqp:// URL would send the password and the messages " +
				"unencrypted: use amqps://")
		}

		nodes[i] = node{url: url, addr: net.JoinHostPort(uri.Host, strconv.Itoa(uri.Port)), timeout: soleNodeTimeout}

		switch {
		case uri.ConnectionTimeout > 0:
			nodes[i].timeout = time.Duration(uri.ConnectionTimeout) * time.Millisecond
		case len(urls) > 1:
			nodes[i].timeout = listedNodeTimeout
		}
	}

	return nodes, nil
}

// dial connects and logs in. It gives up when ctx ends or the node's timeout is over, also with a custom Config.Dial,
// for which the client library sets no deadline.
func (n node) dial(ctx context.Context, config amqp.Config) (*amqp.Connection, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, n.timeout, fmt.Errorf("no answer within %s", n.timeout))
	defer cancel()

	dial := config.Dial
	if dial == nil {
		dial = func(network, addr string) (net.Conn, error) { return new(net.Dialer).DialContext(ctx, network, addr) }
	}

	keepSocket := func() bool { return true } // unless this is called, the end of ctx closes the socket

	config.Dial = func(network, addr string) (net.Conn, error) {
		socket, err := dial(network, addr)
		if err == nil {
			keepSocket = context.AfterFunc(ctx, func() { _ = socket.Close() })
		}

		return socket, err
	}
	config.TLSClientConfig = config.TLSClientConfig.Clone() // the client writes the host's name into it

	conn, err := amqp.DialConfig(n.url, config)
	if err == nil && keepSocket() {
		return conn, nil
	}

	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}

	return nil, fmt.Errorf("%s: %w", n.addr, err)
}
