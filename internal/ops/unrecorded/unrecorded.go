// Package unrecorded finds the events of which an inbox keeps data, but no record. All attempts at such an event have
// been rolled back, as for a poisoned event. Its results of inbox.Once remain, and a heartbeat may list its error.
package unrecorded

import (
	"context"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/heartbeat"
	"github.com/watermill-inbox/inbox/internal/ops/operator"
)

// Event is an unrecorded event.
type Event struct {
	Key                  identity.Key
	Event                identity.Event // zero if only the key is known
	HasResults, HasError bool
}

// Search finds unrecorded events. Results are stored under an event's key alone, so an id finds them only together with
// the event's consumer and source, or through a heartbeat.
type Search struct {
	operator           *operator.Operator
	consumers, sources map[string]bool
	failing            map[identity.Key]identity.Event // the unrecorded events in heartbeats
}

// NewSearch returns a search within a consumer and a source. An empty consumer stands for the consumers in the
// heartbeats, and an empty source for the sources in the heartbeats and the further sources.
func NewSearch(ctx context.Context, o *operator.Operator, consumer, source string, furtherSources []string) Search {
	const brief = true

	s := Search{operator: o, consumers: make(map[string]bool), sources: map[string]bool{"": true}}
	s.failing = make(map[identity.Key]identity.Event)

	snapshot, _ := heartbeat.Read(ctx, o.DB()) // a role that cannot read heartbeats may still look up events
	for _, p := range snapshot.Processes() {
		for name := range p.Consumers {
			s.consumers[name] = true
		}

		for _, e := range p.Failing {
			s.sources[e.Source] = true
			s.failing[e.Key] = identity.Event{Consumer: e.Consumer, Source: e.Source, ID: e.EventID}
		}
	}

	for _, name := range furtherSources {
		s.sources[name] = true
	}

	if consumer != "" {
		s.consumers = map[string]bool{consumer: true}
	}

	if source != "" {
		s.sources = map[string]bool{source: true}
	}

	recorded, err := o.Find(ctx, slices.Collect(maps.Keys(s.failing)), brief)
	if err != nil { // any of them may have a record
		clear(s.failing)
	}

	for _, e := range recorded { // handled or stored since their failure
		delete(s.failing, e.Key)
	}

	return s
}

// Find returns the unrecorded events whose id or key is name. A key also finds an event of another consumer or source.
func (s Search) Find(ctx context.Context, name string) ([]Event, error) {
	candidates := make(map[identity.Key]identity.Event)
	if key, err := uuid.Parse(name); err == nil {
		candidates[identity.Key(key)] = s.failing[identity.Key(key)]
	}

	for key, ev := range s.failing {
		if ev.ID == name && s.consumers[ev.Consumer] && s.sources[ev.Source] {
			candidates[key] = ev
		}
	}

	for consumer := range s.consumers {
		for source := range s.sources {
			ev := identity.Event{Consumer: consumer, Source: source, ID: name}
			candidates[identity.KeyOf(ev)] = ev
		}
	}

	found, err := s.FindKeys(ctx, slices.SortedFunc(maps.Keys(candidates), identity.Key.Compare))
	for i, e := range found {
		found[i].Event = candidates[e.Key]
	}

	return found, err
}

// FindKeys returns the unrecorded events among distinct keys, without their names.
func (s Search) FindKeys(ctx context.Context, keys []identity.Key) (found []Event, err error) {
	withResults, err := s.operator.FindUnrecorded(ctx, keys)

	for _, key := range keys {
		e := Event{Key: key, HasResults: slices.Contains(withResults, key)}
		_, e.HasError = s.failing[key]

		if e.HasResults || e.HasError {
			found = append(found, e)
		}
	}

	return found, err
}
