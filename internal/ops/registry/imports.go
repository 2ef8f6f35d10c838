package registry

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/identity/producer"
)

// ImportCheck predicts whether deliveries will be recognised as duplicates of imported events. That needs the same
// consumer name, source and id, byte for byte, so the check compares each event with what its consumer has stored about
// its settings and about a real event (see [record]).
//
// Get an ImportCheck from [Registry.CheckImport], call Add for each event, and then call Findings. It is not safe for
// concurrent use.
type ImportCheck struct {
	own      Settings // stand in for the settings of an unknown consumer
	stored   map[string]record
	imported map[string]*importedIDs // by consumer
	found    map[subject]bool
	findings []Finding
}

// subject identifies a finding, so that many events cause it only once.
type subject struct{ consumer, aspect, value string }

// importedIDs summarises the ids of one consumer.
type importedIDs struct {
	first           string
	hasStructuredID bool // some id is not free text, so the ids may come from the right column
}

// Finding is a reason why imported events may be handled again.
type Finding struct {
	Certainty Certainty
	Text      string // names the cause and the fix
}

// Certainty says how sure it is that deliveries will miss imported events.
type Certainty int

// The certainties of a finding.
const (
	Unchecked Certainty = iota // no service has left a record to compare with
	Doubt                      // a correct import can cause it
	Mismatch                   // it contradicts a record
)

const (
	maxFindings  = 10
	maxConsumers = 1000 // an ImportCheck summarises the ids of at most this many consumers
)

// CheckImport reads the consumers' records, and returns a check that compares events with them.
func (r *Registry) CheckImport(ctx context.Context) (*ImportCheck, error) {
	stored, _, err := r.read(ctx)
	maps.DeleteFunc(stored, func(_ string, rec record) bool { return !rec.isRegistered() })

	return &ImportCheck{
		own:      r.settings,
		stored:   stored,
		imported: make(map[string]*importedIDs),
		found:    make(map[subject]bool),
	}, err
}

// Add checks an event, and returns it with the id that its consumer would give a delivery.
func (c *ImportCheck) Add(ev identity.Event) identity.Event {
	name := identity.Printable(ev.Consumer)

	rec, known := c.stored[name]
	if !known {
		c.noteUnknown(name)

		rec.Settings = c.own
	}

	if rec.hasOption("WithKnownProducers") {
		ev.ID = producer.NormalizeID(ev.ID)
	}

	if known {
		c.checkSource(name, rec, identity.Printable(ev.Source))
	}

	if rec.hasOption("WithEventTime") && ev.Time.IsZero() {
		about := subject{consumer: name, aspect: "time"}
		c.report(about, Mismatch, "consumer %q uses WithEventTime, "+
			"so its keys contain each event's time, but id %q has none: "+
			"call ib.Import with Event.Time on an inbox with that option", name, identity.Printable(ev.ID))
	}

	c.checkNotation(name, rec, known, ev.ID)

	return ev
}

// Findings returns the findings about all events so far.
func (c *ImportCheck) Findings() []Finding {
	for _, name := range slices.Sorted(maps.Keys(c.imported)) {
		ids := c.imported[name]
		sample := c.stored[name].Sample

		if !ids.hasStructuredID && sample != nil && sample.Notation.is128Bits() {
			about := subject{consumer: name, aspect: "column"}
			c.report(about, Doubt, "a recent id of consumer %q was %s, "+
				"unlike %q and all other ids: check that they are from the right column",
				name, descriptions[sample.Notation], ids.first)
		}
	}

	return c.findings
}

// noteUnknown reports a consumer that has no record, and suggests a similar name if there is one.
func (c *ImportCheck) noteUnknown(name string) {
	about := subject{consumer: name, aspect: "name"}
	if c.found[about] {
		return
	}

	names := slices.Sorted(maps.Keys(c.stored))
	similar := slices.IndexFunc(names, func(other string) bool {
		return producer.FoldName(other) == producer.FoldName(name)
	})

	switch {
	case len(names) == 0:
		c.report(about, Unchecked, "no service has recorded its consumers yet, "+
			"so the consumer %q, its source and the spelling of its ids are unchecked: "+
			"let the service handle a message first", name)
	case similar >= 0:
		c.report(about, Mismatch, "no consumer %q is known, and names are compared exactly: use %q",
			name, names[similar])
	default:
		c.report(about, Doubt, "no consumer %q is known, only %q: "+
			"check the name, or let the consumer handle a message first",
			name, names[:min(len(names), maxFindings)])
	}
}

// checkSource reports a source that the consumer's deliveries may not have.
func (c *ImportCheck) checkSource(name string, rec record, source string) {
	about := subject{consumer: name, aspect: "source", value: source}
	sample := rec.Sample // may be nil

	isRight := (rec.TopicIsSource && source == rec.Topic) || (sample != nil && source == sample.Source)
	if isRight {
		return
	}

	isTopic := rec.Topic != "" && source == rec.Topic

	switch {
	case rec.TopicIsSource:
		c.report(about, Mismatch, "consumer %q takes its source from its topic %q: use that instead of %q",
			name, rec.Topic, source)
	case isTopic && sample != nil:
		c.report(about, Mismatch, "consumer %q takes its source from %s, not from its topic %q: "+
			"a recent event had the source %q",
			name, rec.sourceOrigin(), source, sample.Source)
	case sample != nil:
		c.report(about, Doubt, "a recent event of consumer %q had the source %q: check that others have the source %q",
			name, sample.Source, source)
	case isTopic:
		c.report(about, Mismatch, "consumer %q takes its source from %s, not from its topic %q: "+
			"use the source of a recorded event",
			name, rec.sourceOrigin(), source)
	default:
		c.report(about, Unchecked, "the stored settings of consumer %q name no source: "+
			"compare %q with a recorded event", name, source)
	}
}

func (r record) sourceOrigin() string {
	if r.hasOption("WithSource") {
		return "WithSource"
	}

	return "the messages (CloudEvents or event_source)"
}

// checkNotation reports an id that is written differently from the ids of deliveries. known says that the consumer has
// a record.
func (c *ImportCheck) checkNotation(name string, rec record, known bool, id string) {
	expected := unknownNotation
	if rec.Sample != nil {
		expected = rec.Sample.Notation
	}

	given := notationOf(id)
	c.summarizeID(name, id, given)

	about := subject{consumer: name, aspect: "notation", value: string(given)}
	isUnusual := given.is128Bits() && given != lowerUUID && given != upperULID
	lacksSample := known && rec.Sample == nil

	switch {
	case given == expected, c.found[about]: // the notation is right, or was already reported
	case given.isArtefact():
		c.report(about, Mismatch, "id %q is %s: export the ids as plain text, exactly as messages carry them",
			identity.Printable(id), descriptions[given])
	case given.is128Bits() && expected.is128Bits():
		c.report(about, Mismatch, "id %q is %s, but a recent id of consumer %q was %s: "+
			"convert the ids, because they are compared byte by byte",
			identity.Printable(id), descriptions[given], name, descriptions[expected])
	case isUnusual && lacksSample:
		c.report(about, Unchecked, "id %q is %s, and the stored settings of consumer %q "+
			"name no spelling: compare it with a recorded event",
			identity.Printable(id), descriptions[given], name)
	}
}

// summarizeID adds an id to its consumer's summary, from which Findings tells whether the wrong column was exported.
func (c *ImportCheck) summarizeID(name, id string, given notation) {
	ids := c.imported[name]
	if ids == nil && len(c.imported) < maxConsumers {
		ids = &importedIDs{first: identity.Printable(id)}
		c.imported[name] = ids
	}

	// Any notation other than free text counts here, because checkNotation reports a wrong notation.
	if ids != nil && given != freeText {
		ids.hasStructuredID = true
	}
}

// report adds a finding, once per subject. Beyond maxFindings, it adds only the first finding of each certainty.
func (c *ImportCheck) report(about subject, certainty Certainty, format string, args ...any) {
	if c.found[about] {
		return
	}

	// Doubts must not crowd out a mismatch.
	sameCertainty := func(f Finding) bool { return f.Certainty == certainty }
	if len(c.findings) < maxFindings || !slices.ContainsFunc(c.findings, sameCertainty) {
		c.found[about] = true
		c.findings = append(c.findings, Finding{certainty, fmt.Sprintf(format, args...)})
	}
}

func (s Settings) hasOption(option string) bool {
	return slices.Contains(strings.Split(s.Options, ", "), option)
}
