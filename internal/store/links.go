package store

import (
	"context"
	"strings"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Link points from the key under which it is stored to another key of the same event. An event can have data under
// several keys, see [Relation]. Erasing a key follows its links, and so finds all of that data.
//
// A link is stored as a [Step], whose result is the other key.
type Link struct {
	To       identity.Key
	Relation Relation
}

// Relation says what the other key of a link is.
type Relation string

// The relations.
const (
	// Alias connects the generated key of a dead letter without an id with the key that it gets when its id is found.
	Alias Relation = ""
	// CurrentIdentity leads from a placeholder to the event's current key. A placeholder is a record under the event's
	// former identity. It only makes processes that still use that identity skip the event; see
	// inbox.WithFormerIdentity.
	CurrentIdentity Relation = " (current identity)"
	// FormerIdentity leads from the current key to the placeholder, which may have a copy of the event's outputs.
	FormerIdentity Relation = " (former identity)"
	// Letter leads to a letter: that of a duplicate with another payload, or that of a refused event. Such a link
	// outlasts its event's record for as long as the letter is on record, see [LetterLinks].
	Letter Relation = " (collision)"
	// PoisonCopy leads to the record that keeps a dead letter's copy until it is published, see inbox.WithPoisonQueue.
	PoisonCopy Relation = " (poison copy)"
)

// LinkPrefix begins the name of a link's step, and is followed by the other key and the relation. These names are
// stored data, and the prefix alone marks a link, whatever its relation. The tab keeps the names apart from the
// printable names of handlers' steps.
const LinkPrefix = "\tsame event as "

// LetterLinks is a pattern of LIKE for the names of the links to letters. It has no quotes.
const LetterLinks = LinkPrefix + "%" + string(Letter)

func (l Link) stepName() string { return LinkPrefix + l.To.Hex() + string(l.Relation) }

// IsLink reports whether the step is a [Link].
func (s Step) IsLink() bool { return strings.HasPrefix(s.Name, LinkPrefix) }

// Link returns the link that the step stores, if it stores one.
func (s Step) Link() (l Link, ok bool) {
	if !s.IsLink() || len(s.Result) != len(identity.Key{}) {
		return l, false
	}

	to := identity.Key(s.Result)

	return Link{to, Relation(strings.TrimPrefix(s.Name, LinkPrefix+to.Hex()))}, true
}

// KeepLink records a link. It can be repeated.
func (tx *Tx) KeepLink(ctx context.Context, from identity.Key, l Link) error {
	return tx.db.Ledger.KeepStep(ctx, tx, from, l.stepName(), l.To[:])
}

// KeepLinkOf is [Tx.KeepLink] for an event that need not be on record.
func (tx *Tx) KeepLinkOf(ctx context.Context, from Event, l Link) error {
	if from.ShardKey == nil {
		return tx.KeepLink(ctx, from.Key, l)
	}

	return tx.db.cluster.sharder.KeepStepOf(ctx, tx, from, Step{l.stepName(), l.To[:]})
}

// ReadLinks returns the links from a key.
func (tx *Tx) ReadLinks(ctx context.Context, from identity.Key) ([]Link, error) {
	steps, err := tx.db.Ledger.Steps(ctx, tx, from)

	return linksIn(steps), err
}

func linksIn(steps []Step) (links []Link) {
	for _, s := range steps {
		if l, ok := s.Link(); ok {
			links = append(links, l)
		}
	}

	return links
}

// LinkEvents records that two keys stand for the same event, so that erasing either erases both. It can be repeated.
func (db *DB) LinkEvents(ctx context.Context, a, b Event) error {
	link := func(from, to Event) error { // they may be on different shards
		return db.Within(ctx, Limits{ShardKey: from.ShardKey}, func(tx *Tx) error {
			return tx.KeepLink(ctx, from.Key, Link{to.Key, Alias})
		})
	}

	if err := link(a, b); err != nil {
		return err
	}

	return link(b, a)
}

// While a service changes the identity of its events (inbox.WithFormerIdentity), "old" processes still use the former
// identity, and "new" processes use the current identity. The record under a former identity has one of two meanings:
//
//   - An old process has written it. It has handled or stored the event, so the event is a duplicate.
//   - A new process has written it, with a link of the relation [CurrentIdentity]. Such a placeholder makes old
//     processes skip the event, and means nothing to new processes: several events may have the same former identity.

// Keys returns the event's key and, if it has a former identity, the key of that identity.
func (e Event) Keys() []identity.Key {
	if e.Former == nil {
		return []identity.Key{e.Key}
	}

	return []identity.Key{e.Key, e.Former.Key}
}

// MarkFormer turns the record of an event's former identity into a placeholder. The transaction must have claimed that
// record. The link back lets an erasure and a forgetting find the placeholder, and whatever else is under its key.
func (tx *Tx) MarkFormer(ctx context.Context, e Event) error {
	if err := tx.KeepLink(ctx, e.Former.Key, Link{e.Key, CurrentIdentity}); err != nil {
		return err
	}

	return tx.KeepLinkOf(ctx, e, Link{e.Former.Key, FormerIdentity})
}

// PlaceholderOf reports whether a record is a placeholder, and returns the key of the event that has written it.
func (tx *Tx) PlaceholderOf(ctx context.Context, former identity.Key) (current identity.Key, ok bool, err error) {
	links, err := tx.ReadLinks(ctx, former)
	for _, l := range links {
		if l.Relation == CurrentIdentity {
			return l.To, true, err
		}
	}

	return current, false, err
}
