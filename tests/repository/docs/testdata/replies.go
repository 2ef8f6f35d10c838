package docs

import (
	"errors"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/components/requestreply"
)

var errOutOfStock = errors.New("out of stock")

var backendConfig requestreply.PubSubBackendConfig

var processorConfig cqrs.CommandProcessorConfig
