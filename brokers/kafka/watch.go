package kafka

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"github.com/watermill-inbox/inbox/brokers/internal/wait"
)

// watchInterval is how often a session checks its topic.
const watchInterval = 5 * time.Second

// watch reports the health of the subscription during a session. It ends the session when the topic has a new stamp,
// which means that the topic was recreated (see topicStamp). The next session rewinds the offsets.
func (a *assignment) watch(session sarama.ConsumerGroupSession) {
	ctx := session.Context()

	for wait.Sleep(ctx, watchInterval) {
		state, err := a.fetchState(session)

		switch {
		case ctx.Err() != nil:
			return
		case err != nil || state.problem != nil:
			a.health.Lost(errors.Join(err, state.problem))
		default:
			a.health.Regained()
		}

		if state.stamp != "" && state.stamp != a.stamp {
			a.endSession()

			return
		}
	}
}

// topicState is the group coordinator's view of the topic.
type topicState struct {
	stamp   topicStamp
	problem error // why this member cannot read all of its partitions
}

// fetchState asks the group's coordinator for the topic's state. It also reports, once, a denial of access that
// logClientError has seen since the previous call.
func (a *assignment) fetchState(session sarama.ConsumerGroupSession) (topicState, error) {
	coordinator, err := a.client.Coordinator(a.config.ConsumerGroup) // the one broker that a session needs anyway
	if err != nil {
		return topicState{}, err
	}

	metadata, err := coordinator.GetMetadata(sarama.NewMetadataRequest(a.client.Config().Version, []string{a.topic}))
	if err != nil {
		return topicState{}, err
	}

	if len(metadata.Topics) != 1 {
		return topicState{}, sarama.ErrIncompleteResponse
	}

	topic := metadata.Topics[0]
	state := topicState{stamp: newStamp(metadata.ClusterID, topic)}

	if !errors.Is(topic.Err, sarama.ErrNoError) {
		state.problem = a.explainUnknownTopic(topic.Err)
	}

	for _, partition := range topic.Partitions {
		if partition.Leader < 0 && slices.Contains(session.Claims()[a.topic], partition.ID) {
			state.problem = fmt.Errorf("partition %d has no leader", partition.ID)
		}
	}

	if refusal := a.refusal.Swap(nil); refusal != nil {
		state.problem = *refusal
	}

	return state, nil
}

// explainUnknownTopic adds errDeleted to sarama's "unknown topic" for a preset. A preset has seen or created its topic
// in Subscribe, so the topic must have been deleted since.
func (c *consumer) explainUnknownTopic(err error) error {
	if c.isPreset() && isUnknownTopic(err) {
		return fmt.Errorf("%w: %w", errDeleted, err)
	}

	return err
}
