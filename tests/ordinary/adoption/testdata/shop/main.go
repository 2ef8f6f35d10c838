// Command shop runs the service of _examples/basic on Watermill's own subscribers, and prints its HTTP address.
// The tests add the example's files to this package with an overlay.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	_ "github.com/lib/pq"

	"github.com/watermill-inbox/inbox/tests/ordinary/adoption/broker"
)

func main() {
	var env environment

	check(json.Unmarshal([]byte(os.Getenv("BROKER")), &env.broker))

	ctx := context.Background()
	shop := newService(ctx, env, must(env.broker.Publisher()))

	go func() { check(shop.router.Run(ctx)) }()

	<-shop.router.Running()

	listener := must(new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0"))
	fmt.Println(listener.Addr())

	server := &http.Server{Handler: shop.handlers, ReadHeaderTimeout: time.Minute}
	check(server.Serve(listener))
}

type environment struct{ broker broker.Broker }

func (e environment) subscriber(name string) (message.Subscriber, error) {
	sub, err := e.broker.Subscriber(name)

	return prefixed{sub, e.broker}, err
}

// topic leaves the prefix to the publisher and the subscribers.
func topic(name string) string { return name }

type prefixed struct {
	message.Subscriber
	broker broker.Broker
}

func (p prefixed) Subscribe(ctx context.Context, name string) (<-chan *message.Message, error) {
	return p.Subscriber.Subscribe(ctx, p.broker.Topic(name))
}

// uncancelled lets the poison queue publish a message although Timeout has cancelled its context, which the AMQP
// publisher would refuse. Only the shop without the diff needs this, because the inbox restores the context.
func uncancelled(poisonQueue message.HandlerMiddleware) message.HandlerMiddleware {
	return func(next message.HandlerFunc) message.HandlerFunc {
		return poisonQueue(func(msg *message.Message) ([]*message.Message, error) {
			outputs, err := next(msg)
			if err != nil {
				msg.SetContext(context.WithoutCancel(msg.Context()))
			}

			return outputs, err
		})
	}
}

// ServeHTTP books a manual correction.
func (h handlers) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var p payment
	if err := json.NewDecoder(r.Body).Decode(&p); err != nil {
		http.Error(w, "invalid payment", http.StatusBadRequest)
	} else if err := h.charge(r.Context(), &p); err != nil {
		http.Error(w, "booking failed", http.StatusInternalServerError)
	}
}
