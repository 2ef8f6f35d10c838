package kafka

import (
	"errors"
	"net"

	"github.com/IBM/sarama"
)

// newClient returns a client that connects through a handshakeGuard. All clients must come from here, or a frozen
// broker makes them wait without a limit.
func newClient(addrs []string, config *sarama.Config) (sarama.Client, error) {
	dialer := &net.Dialer{
		Timeout:   config.Net.DialTimeout,
		KeepAlive: config.Net.KeepAlive,
		LocalAddr: config.Net.LocalAddr,
	}

	dial := dialer.Dial
	if config.Net.Proxy.Enable {
		dial = config.Net.Proxy.Dialer.Dial
	}

	own := *config

	// The guard expects a quick first answer. Without ApiVersionsRequest, the first request may be one that takes long
	// even on a healthy broker.
	if own.ApiVersionsRequest {
		own.Net.Proxy.Enable = true
		own.Net.Proxy.Dialer = &handshakeGuard{dial: dial, timeout: max(config.Net.DialTimeout, minHandshakeTimeout)}
	}

	return sarama.NewClient(addrs, &own)
}

// tolerant wraps the client of a consumer group, so that the group tolerates a partition without a leader. With
// sarama's own client, such a partition would stop all other partitions.
type tolerant struct{ sarama.Client }

func (t tolerant) RefreshMetadata(topics ...string) error {
	if err := t.Client.RefreshMetadata(topics...); !errors.Is(err, sarama.ErrLeaderNotAvailable) {
		return err
	}

	return nil
}

// PartitionNotReadable is called every 5 s until the partition has a leader. It refreshes the metadata, because
// sarama's client would answer from metadata that is up to 10 minutes old.
func (t tolerant) PartitionNotReadable(topic string, partition int32) bool {
	if !t.Client.PartitionNotReadable(topic, partition) {
		return false
	}

	_ = t.RefreshMetadata(topic)

	return t.Client.PartitionNotReadable(topic, partition)
}
