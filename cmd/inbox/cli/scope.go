package cli

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// scope limits the events that a key or an event id may refer to.
type scope struct {
	states           []inbox.State // nil for all
	unpublished      bool          // also events in other states whose messages wait to be published
	consumer, source string
}

func (s *scope) addTo(c *cobra.Command) {
	c.Flags().StringVar(&s.consumer, "consumer", "", "only events of this consumer")
	c.Flags().StringVar(&s.source, "source", "", "only events from this source")
}

func (s *scope) contains(e inbox.Entry) bool {
	unprocessed := e.State != inbox.StateDead && e.State != inbox.StateProcessed
	inState := s.states == nil || slices.Contains(s.states, e.State) ||
		(unprocessed && slices.Contains(s.states, inbox.StateUnprocessed))

	isUnpublished := s.unpublished && !e.UnpublishedSince.IsZero()
	ofConsumer := s.consumer == "" || e.Event.Consumer == s.consumer
	ofSource := s.source == "" || e.Event.Source == s.source

	return (inState || isUnpublished) && ofConsumer && ofSource
}

// listings returns filters that together cover the scope's events with these ids. The filters may also select other
// events, and an event may be in several listings.
func (s *scope) listings(ctx context.Context, ib *inbox.Inbox, ids []string) (filters []inbox.Filter, err error) {
	if s.states == nil { // no listing of all states is shorter than the table, so let the database compare the ids
		keys, err := bridge.KeysOfIDs[inbox.Key](ctx, ib, ids)
		if err != nil || len(keys) == 0 {
			return nil, err
		}

		return []inbox.Filter{{Keys: keys, Brief: true}}, nil
	}

	for _, state := range s.states {
		filters = append(filters, inbox.Filter{State: state, Brief: true})
	}

	if s.unpublished {
		filters = append(filters, inbox.Filter{Unpublished: true, Brief: true})
	}

	return filters, nil
}
