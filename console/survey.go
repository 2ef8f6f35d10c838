package console

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/watermill-inbox/inbox"
)

// survey is the state of the inbox, from which the overview and a consumer's page are made. console.survey reads it
// once for a page, and survey.consumer picks out the summary of one consumer.
type survey struct {
	inbox.Health
	minutes map[string][]inbox.ActivityMinute // by consumer: the heartbeats' counts per minute
	rates   map[string]inbox.Rate             // by consumer: the rate of new records
}

// allConsumers stands in for a consumer's name where a page covers every consumer.
const allConsumers = ""

// defaultTolerance makes Inbox.Health use its default.
const defaultTolerance = 0

// survey reads what is needed to show the consumer with this name, or allConsumers.
func (c *console) survey(ctx context.Context, name string) (survey, error) {
	s := survey{minutes: make(map[string][]inbox.ActivityMinute), rates: make(map[string]inbox.Rate)}

	activities, err := c.ib.Activity(ctx)
	if err != nil {
		return s, err
	}

	for _, a := range activities {
		s.minutes[a.Consumer] = a.Minutes
	}

	var (
		rates    []inbox.Rate
		ratesErr error
		reading  sync.WaitGroup
	)

	// The rates of new records are only needed for consumers whose heartbeats have counted nothing.
	if name == allConsumers || outcomesOf(s.minutes[name]).IsZero() {
		reading.Go(func() { rates, ratesErr = c.ib.Rates(ctx) }) // concurrently, since each read may take 50 ms
	}

	s.Health, err = c.ib.Health(ctx, defaultTolerance)

	reading.Wait()

	for _, rate := range rates {
		s.rates[rate.Consumer] = rate
	}

	return s, cmp.Or(err, ratesErr)
}

// names returns the consumers that have a state or had events in the last hour, in order.
func (s survey) names() []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(s.minutes)), maps.Keys(s.rates))
	for _, h := range s.Consumers {
		names = append(names, h.Consumer)
	}

	slices.Sort(names)

	return slices.Compact(names)
}

// unprocessed counts the stored events of all consumers that are neither processed nor dead.
func (s survey) unprocessed() (n int64) {
	for _, stored := range s.Stats.Consumers {
		n += consumer{Stored: stored}.Unprocessed()
	}

	return n
}

// deadLetters counts the dead letters of all consumers, including the letters of collisions and refused events.
func (s survey) deadLetters() (n int64) {
	for _, stored := range s.Stats.Consumers {
		n += stored.Dead + stored.Collisions + stored.Refused
	}

	return n
}

func (s survey) consumer(name string) consumer {
	c := consumer{
		ConsumerHealth: inbox.ConsumerHealth{Consumer: name, State: inbox.HealthUnknown, CanPause: true},
		activity:       newActivity(s.minutes[name], s.rates[name]),
		Paused:         slices.Contains(s.Stats.Paused, name),
		Pause:          s.Stats.Pauses[name],

		HasFailingEvents: len(failingEventsOf(name, s.Processes)) > 0,
		HasLargeBacklog:  s.unprocessed() > maxRead,
		HasManyLetters:   s.deadLetters() > maxRead,
	}

	i := slices.IndexFunc(s.Consumers, func(h inbox.ConsumerHealth) bool { return h.Consumer == name })
	if i >= 0 {
		c.ConsumerHealth = s.Consumers[i]
	}

	i = slices.IndexFunc(s.Stats.Consumers, func(s inbox.ConsumerStats) bool { return s.Consumer == name })
	if i >= 0 {
		c.Stored = s.Stats.Consumers[i]
	}

	i = slices.IndexFunc(s.Stats.Unpublished, func(u inbox.UnpublishedStats) bool { return u.Consumer == name })
	if i >= 0 {
		c.Unpublished = s.Stats.Unpublished[i]
	}

	return c
}

// consumer is the summary of a consumer that the overview and the consumer's page show.
type consumer struct {
	inbox.ConsumerHealth
	activity

	Stored      inbox.ConsumerStats
	Unpublished inbox.UnpublishedStats
	Paused      bool
	Pause       inbox.Attribution // zero for a pause without a record of who paused

	HasFailingEvents bool // heartbeats report the errors of events without a record
	// HasLargeBacklog reports that all consumers together have so many unprocessed events that a search may take
	// seconds. The consumer's page then does not list its retries.
	HasLargeBacklog bool
	// HasManyLetters reports that all consumers together have more dead letters than the consumer's page reads.
	HasManyLetters bool
}

// HasErrors reports whether the consumer has failed events that its page can show.
func (c consumer) HasErrors() bool {
	return c.HasFailingEvents || c.Stored.Waiting > 0 || (c.Stored.Dead > 0 && !c.HasManyLetters)
}

// Unprocessed counts the stored events that are neither processed nor dead.
func (c consumer) Unprocessed() int64 { return c.Stored.Received + c.Stored.Leased + c.Stored.Waiting }

// IsPauseIgnored reports whether the consumer keeps running in spite of a pause.
func (c consumer) IsPauseIgnored() bool { return c.Paused && c.IgnoresPause }

// IsUnconfirmed reports whether processes are only assumed to run the consumer.
func (c consumer) IsUnconfirmed() bool { return strings.HasPrefix(c.Cause, "unconfirmed") }

// WaitsForPublisher reports whether unpublished messages are the only reason why the consumer is behind.
func (c consumer) WaitsForPublisher() bool {
	return c.State == inbox.HealthBehind && c.Unpublished.Events > 0 && c.Stored.OldestUnprocessed < c.For
}

// HasNotice reports whether there is an alarm to show, or a fact that an operator can act on before it raises an alarm.
func (c consumer) HasNotice() bool {
	return c.Alarm || c.IsPauseIgnored() || c.Stored.BlockedKeys > 0 || c.Unpublished.Events > 0
}

// isNeutral reports whether a consumer is not expected to work, or nothing is known about it.
func isNeutral(h inbox.ConsumerHealth) bool {
	return h.State == inbox.HealthIdle || h.State == inbox.HealthRetired || h.State == inbox.HealthUnknown
}
