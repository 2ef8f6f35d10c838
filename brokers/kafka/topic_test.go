package kafka

import (
	"reflect"
	"testing"

	"github.com/IBM/sarama"
)

// The test reads the request, because on a single real broker, the default is the same as one replica.
func TestANewTopicHasTheClustersDefaults(t *testing.T) {
	t.Parallel()

	broker := sarama.NewMockBroker(t, 1)
	defer broker.Close()

	broker.SetHandlerByMap(map[string]sarama.MockResponse{
		"CreateTopicsRequest": sarama.NewMockCreateTopicsResponse(t),
		"MetadataRequest": sarama.NewMockMetadataResponse(t).
			SetBroker(broker.Addr(), 1).SetController(1).SetLeader("orders", 0, 1),
	})

	config := sarama.NewConfig()
	config.Version = sarama.V2_1_0_0
	config.ApiVersionsRequest = false

	client, err := sarama.NewClient([]string{broker.Addr()}, config)
	if err != nil {
		t.Fatal(err)
	}

	defer func() { _ = client.Close() }()

	if err := createTopic(t.Context(), client, "orders"); err != nil {
		t.Fatal(err)
	}

	var got *sarama.TopicDetail

	for _, exchange := range broker.History() {
		if request, ok := exchange.Request.(*sarama.CreateTopicsRequest); ok {
			got = request.TopicDetails["orders"]
		}
	}

	if want := (&sarama.TopicDetail{NumPartitions: -1, ReplicationFactor: -1}); !reflect.DeepEqual(got, want) {
		t.Errorf("the topic is created with %+v, want %+v", got, want)
	}
}
