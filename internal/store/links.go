package store

import (
	"context"
	"strings"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// A link is a step whose result is another key of the same event. Erasing a key follows its links. The step's name has the prefix,
// the other key and the relation. These names are stored data, and earlier versions recognise a link by the prefix alone.
//
// The tab keeps the names apart from the printable names of handlers' steps.
const linkPrefix = "\tsame event as "

// Relation says what the other key of a link is.
type Relation string

// The relations.
const (
	// Alias connects the generated key of a dead letter without an id with the key that it gets when its id is found.
	Alias Relation = ""
	// CurrentIdentity marks a record that only makes old processes skip an event, see inbox.WithFormerIdentity.
	CurrentIdentity Relation = " (current identity)"
	// FormerIdentity leads to such a record, which may have a copy of the event's outputs.
	FormerIdentity Relation = " (former identity)"
)

// Link is a link from the key under which it was read.
type Link struct {
	To       identity.Key
	Relation Relation
}

func (l Link) stepName() string { return linkPrefix + l.To.Hex() + string(l.Relation) }

// IsLink reports whether the step is a [Link].
func (s Step) IsLink() bool { return strings.HasPrefix(s.Name, linkPrefix) }

func linksIn(steps []Step) (links []Link) {
	for _, s := range steps {
		if s.IsLink() && len(s.Result) == len(identity.Key{}) {
			to := identity.Key(s.Result)
			links = append(links, Link{to, Relation(strings.TrimPrefix(s.Name, linkPrefix+to.Hex()))})
		}
	}

	return links
}

// KeepLink records a link. It can be repeated.
func (tx *Tx) KeepLink(ctx context.Context, from identity.Key, l Link) error {
	return tx.db.Ledger.KeepStep(ctx, tx, from, l.stepName(), l.To[:])
}

// ReadLinks returns the links from a key.
func (tx *Tx) ReadLinks(ctx context.Context, from identity.Key) ([]Link, error) {
	steps, err := tx.db.Ledger.Steps(ctx, tx, from)

	return linksIn(steps), err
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
