package kafka

import (
	"testing"
	"time"

	"github.com/IBM/sarama"
)

// newMockedClient returns a client of a cluster with one broker, which leads a partition of the topic "orders".
func newMockedClient(t *testing.T) sarama.Client {
	t.Helper()

	const metadataAPIKey = 3

	// Newer versions of sarama send only requests that the broker has advertised.
	apis := []sarama.ApiVersionsResponseKey{{ApiKey: metadataAPIKey, MaxVersion: 9}}

	server := sarama.NewMockBroker(t, 1)
	t.Cleanup(server.Close)
	server.SetHandlerByMap(map[string]sarama.MockResponse{
		"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t).SetApiKeys(apis),
		"MetadataRequest":    sarama.NewMockMetadataResponse(t).SetBroker(server.Addr(), 1).SetLeader("orders", 0, 1),
	})

	client, err := newClient([]string{server.Addr()}, sarama.NewConfig())
	if err != nil {
		t.Fatal(err)
	}

	return client
}

// isConnected accepts nil, which newer versions of sarama return as the broker of a closed client.
func isConnected(broker *sarama.Broker) bool {
	if broker == nil {
		return false
	}

	connected, _ := broker.Connected()

	return connected
}

func awaitConnected(t *testing.T, broker *sarama.Broker, want bool) {
	t.Helper()

	for start := time.Now(); time.Since(start) < time.Minute; time.Sleep(time.Millisecond) {
		if isConnected(broker) == want {
			return
		}
	}

	t.Fatalf("connected is not %t", want)
}

func TestCloseEndsTheConnectionOfABrokerThatSaramaHasForgotten(t *testing.T) {
	t.Parallel()

	client := newMockedClient(t)

	leader, err := client.Leader("orders", 0)
	if err != nil {
		t.Fatal(err)
	}

	awaitConnected(t, leader, true)

	if err := client.RefreshBrokers([]string{leader.Addr()}); err != nil { // closes and forgets all brokers
		t.Fatal(err)
	}

	awaitConnected(t, leader, false)

	if err := leader.Open(client.Config()); err != nil { // as a concurrent request does
		t.Fatal(err)
	}

	awaitConnected(t, leader, true)

	if err := client.Close(); err != nil {
		t.Fatal(err)
	}

	awaitConnected(t, leader, false)
}

func TestARetryAfterCloseDoesNotConnect(t *testing.T) {
	t.Parallel()

	client := newMockedClient(t)
	if err := client.Close(); err != nil {
		t.Fatal(err)
	}

	seed := client.LeastLoadedBroker() // as each attempt to read metadata does
	awaitConnected(t, seed, false)

	if isConnected(client.LeastLoadedBroker()) {
		t.Error("the closed client has connected again")
	}
}
