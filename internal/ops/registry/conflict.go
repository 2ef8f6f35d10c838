package registry

import (
	"maps"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/store"
)

// record is what the last process of a consumer has stored, as JSON. Other versions read it, so fields may only be added.
type record struct {
	Settings

	Topic         string     `json:"topic"`
	TopicIsSource bool       `json:"topic_is_source"`
	Program       string     `json:"program"`
	Schema        string     `json:"schema"` // in which the service finds its own tables
	Recorded      store.Time `json:"recorded"`
	Conflict      conflict   `json:"conflict,omitzero"` // the latest
	Sample        *sample    `json:"sample,omitempty"`  // nil from earlier versions
}

// sample describes the first event of a process, for the check of imports.
type sample struct {
	Source   string   `json:"source"`
	Notation notation `json:"notation"` // of the id
}

type conflict struct {
	Problem string     `json:"problem"`
	Fix     string     `json:"fix"`
	Noticed store.Time `json:"noticed"`
}

func conflictOf(w advice.Warning) conflict { return conflict{Problem: w.Problem, Fix: w.Fix} }

// retiredAfter is the time without a start after which a consumer is no longer compared with other consumers.
const retiredAfter = 30 * 24 * time.Hour

func (r record) isSameService(other record) bool {
	return r.Program == other.Program && r.Schema == other.Schema
}

// findConflict returns the most serious conflict of a consumer with the stored records, or the zero value.
func (r *Registry) findConflict(name string, current record, stored map[string]record) conflict {
	previous, known := stored[name]
	if known {
		if c := current.compare(previous); c.Problem != "" {
			return c
		}
	}

	for _, otherName := range slices.Sorted(maps.Keys(stored)) {
		other := stored[otherName]
		if _, runsHere := r.seen.Load(otherName); runsHere || current.Recorded.Time().Sub(other.Recorded.Time()) > retiredAfter {
			continue
		}

		switch same := current.isSameService(other); {
		case same && !known && !current.HasFormerIdentity && current.Topic != "" && current.Topic == other.Topic:
			return conflictOf(advice.RenamedConsumer.With(otherName))
		case !same && current.Retention != other.Retention:
			return conflictOf(advice.DifferentRetention.With(otherName))
		}
	}

	return conflict{}
}

// compare returns the conflict between two processes of one consumer.
func (r record) compare(previous record) conflict {
	switch {
	case !r.isSameService(previous):
		return conflictOf(advice.SharedConsumer.With(previous.Program, previous.Schema, r.Program, r.Schema))
	case !r.HasFormerIdentity && r.Options != previous.Options:
		return conflictOf(advice.ChangedSetting.With("identity options", previous.Options, r.Options))
	case !r.HasFormerIdentity && r.TopicIsSource && previous.TopicIsSource && r.Topic != previous.Topic:
		return conflictOf(advice.ChangedSetting.With("topic", previous.Topic, r.Topic))
	case r.Retention > 0 && r.Retention < previous.Retention:
		return conflictOf(advice.ShortenedRetention.With(previous.Retention, r.Retention))
	default:
		return conflict{}
	}
}
