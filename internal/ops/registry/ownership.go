package registry

// A service must own a consumer in the default table before it handles, fetches or stores an event of that consumer.
// Its process asks once for each consumer. The service then becomes the consumer's [owner], or is refused.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/ops/heartbeat"
	"github.com/watermill-inbox/inbox/internal/store"
)

// refusalPause keeps a broker from redelivering a refused consumer's message in a hot loop.
const refusalPause = time.Second

// ErrSharedTable is wrapped by the refusal of a consumer that another service owns.
var ErrSharedTable = errors.New("services with different schemas would take each other's events")

// verdict says whether this service owns a consumer. It lasts as long as the inbox.
type verdict struct {
	owner   *owner // nil after a refusal, or if the role may not record the owner
	refusal error
}

// HasOwners reports whether the consumers of this inbox need an owner.
func (r *Registry) HasOwners() bool {
	return r.paths != nil
}

// Own makes this service the owner of consumers, in at most two transactions. It returns the database's error, or the
// refusals of those that another service owns. It also logs new refusals, because `go router.Run(ctx)` drops its error.
func (r *Registry) Own(ctx context.Context, consumers ...string) error {
	if !r.HasOwners() {
		return nil
	}

	names := make([]string, len(consumers))
	for i, consumer := range consumers {
		names[i] = identity.Printable(consumer)
	}

	if err := r.decide(ctx, names); err != nil {
		return err
	}

	var refusals []error

	for _, name := range names {
		v, _ := r.verdictOf(name)
		refusals = append(refusals, v.refusal)
	}

	return errors.Join(refusals...)
}

// AwaitOwnership is Own for the consumer of a message. It waits during an outage, and needs the database only once.
func (r *Registry) AwaitOwnership(ctx context.Context, consumer string) error {
	name := identity.Printable(consumer)

	v, isDecided := r.verdictOf(name)
	if !isDecided {
		if err := r.db.Outages.Hold(ctx, func() error { return r.decide(ctx, []string{name}) }); err != nil {
			return err
		}

		v, _ = r.verdictOf(name)
	}

	if v.refusal != nil {
		timing.Sleep(ctx, refusalPause)
	}

	return v.refusal
}

// IsForeign reports whether Own would refuse the consumer with this printable name. It changes nothing.
func (r *Registry) IsForeign(ctx context.Context, name string) (bool, error) {
	if v, isDecided := r.verdictOf(name); isDecided || !r.HasOwners() {
		return v.refusal != nil, nil
	}

	c, err := r.examine(ctx, []string{name})
	if r.isForbidden(err) {
		return false, nil
	}

	return len(c.refusals) > 0, err
}

func (r *Registry) verdictOf(name string) (v verdict, isDecided bool) {
	stored, _ := r.verdicts.Load(name)
	v, isDecided = stored.(verdict)

	return v, isDecided
}

// decide makes this service the owner of the consumers that have no verdict. If it refuses a consumer, it leaves the
// others alone, so that a service that does not start owns nothing.
func (r *Registry) decide(ctx context.Context, names []string) error {
	select {
	case r.deciding <- struct{}{}:
		defer func() { <-r.deciding }()
	case <-ctx.Done():
		return ctx.Err()
	}

	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, isDecided := r.verdictOf(name)

		return isDecided
	})
	if len(names) == 0 {
		return nil
	}

	c, err := r.examine(ctx, names)
	if err == nil && len(c.refusals) == 0 && len(c.changed) > 0 {
		err = r.db.Write(ctx, func(tx *store.Tx) error { return c.write(ctx, tx) })
	}

	var accepted verdict

	switch {
	case len(c.refusals) > 0:
		r.refuse(c.refusals)

		return nil
	case err == nil:
		accepted.owner = &c.service
	case !r.isForbidden(err): // a role without the upkeep's grants still handles events
		return err
	}

	for _, name := range names {
		r.verdicts.Store(name, accepted)
	}

	return nil
}

func (r *Registry) refuse(refusals map[string]error) {
	for _, name := range slices.Sorted(maps.Keys(refusals)) {
		advice.SharedTable.Log(r.db.Settings.Logger, nil, watermill.LogFields{"consumer": name})
		r.verdicts.Store(name, verdict{refusal: refusals[name]})
	}
}

// comparison compares this process's service with the owners of some consumers.
type comparison struct {
	*Registry

	names   []string
	service owner
	schema  string // for [record].Schema

	changed  map[string]record // the records in which service becomes the owner
	refusals map[string]error
}

// examine makes the comparison without writing, which is all that a restart needs.
func (r *Registry) examine(ctx context.Context, names []string) (*comparison, error) {
	c := &comparison{Registry: r, names: names}
	c.service.Program = heartbeat.Program()

	return c, r.db.Read(ctx, func(tx *store.Tx) error {
		notes, err := c.paths.NamedNotes(ctx, tx, noteNames(names))
		if err != nil {
			return err
		}

		c.schema, err = r.db.Upkeep.CurrentSchema(ctx, tx)
		if err != nil {
			return err
		}

		c.service.Path, err = c.paths.ConfiguredPath(ctx, tx)
		if err != nil {
			return err
		}

		return c.compare(ctx, tx, decodeRecords(notes))
	})
}

// write compares again under the records' locks, because another service may be starting, and records the owner.
func (c *comparison) write(ctx context.Context, tx *store.Tx) error {
	notes, err := c.paths.LockNotes(ctx, tx, noteNames(c.names))
	if err != nil {
		return err
	}

	if err := c.compare(ctx, tx, decodeRecords(notes)); err != nil {
		return err
	}

	if len(c.refusals) > 0 {
		return ErrSharedTable // rolls back the empty notes of LockNotes
	}

	return c.save(ctx, tx, c.changed)
}

// compare sets c.changed and c.refusals.
func (c *comparison) compare(ctx context.Context, tx *store.Tx, stored map[string]record) error {
	c.changed = make(map[string]record)
	c.refusals = make(map[string]error)
	previous := make(map[string]owner) // the owners that differ from c.service
	schemas := slices.Clone(c.service.Path)

	for _, name := range c.names {
		rec, exists := stored[name]
		if rec.Owner != nil && rec.Owner.equals(c.service) {
			continue
		}

		if o := rec.ownerFor(c.service, c.db.Engine.DefaultSchema()); exists && !o.equals(c.service) {
			previous[name] = o
			schemas = append(schemas, o.Path...)
		}

		if !exists || !rec.isRegistered() {
			rec = record{Settings: c.settings, Program: c.service.Program, Schema: c.schema}
		}

		rec.Owner = &c.service
		c.changed[name] = rec
	}

	if len(previous) == 0 {
		return nil
	}

	tables, err := c.paths.ServiceTables(ctx, tx, schemas)
	if err != nil {
		return err
	}

	for name, o := range previous {
		if catalogue(tables).isRival(c.service, o) {
			problem := fmt.Errorf("%w: %q has it with the search_path %q, and this process has %q",
				ErrSharedTable, o.Program, o.Path, c.service.Path)
			c.refusals[name] = advice.SharedTable.Refuse(fmt.Sprintf("consumer %q in %s", name, c.db.Tables.Ledger), problem)
		}
	}

	return nil
}
