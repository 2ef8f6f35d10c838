package deployment

import (
	"github.com/watermill-inbox/inbox/tests/internal/clients"
	"github.com/watermill-inbox/inbox/tests/internal/wire"
)

// brokers has the names of the servers. This file is the only code that depends on them.
var brokers = []string{"rabbitmq", "kafka", "nats"}

// route says where the events go.
type route struct {
	Broker, URL, Topic string
	Unkeyed            bool // the service has no ordering key
}

func (r route) preset() clients.Preset {
	p := clients.Preset{Broker: r.Broker, URL: r.URL, Prefetch: 16}
	if !r.Unkeyed {
		p.Key = accountOf
	}

	if r.Broker == "kafka" { // otherwise the client would leave the trial's wire for the address that the broker advertises
		p.Dialer = wire.Dialer(r.URL)
	}

	return p
}
