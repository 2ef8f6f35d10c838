package cli

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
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

// listings returns filters that together cover the scope's states. An event may be in several listings.
func (s *scope) listings() (filters []inbox.Filter) {
	for _, state := range s.states {
		filters = append(filters, inbox.Filter{State: state, Brief: true})
	}

	if s.unpublished {
		filters = append(filters, inbox.Filter{Unpublished: true, Brief: true})
	}

	return filters
}
