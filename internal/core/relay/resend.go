package relay

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/store"
)

const (
	passesPerDelay = 3
	pageSize       = 100
	// restPerWork is how many times longer a pass rests than it has worked on a page in vain. During an outage of the broker, each
	// pass reads all outputs that wait.
	restPerWork = 9
)

// Run publishes the outputs that have waited in vain for a redelivery, until ctx ends. It runs in every process, because the process
// that does the upkeep may lack the publishers.
func (r *Relay) Run(ctx context.Context) {
	defer r.Save()

	owner, failing := identity.Key(uuid.New()), false

	for {
		if store.Sleep(ctx, r.DB.Timing.Resend/passesPerDelay); ctx.Err() != nil {
			return
		}

		done := make(chan error, 1)
		go func() { done <- r.resendAll(ctx, owner) }() // Run must be able to end while a publisher hangs

		select {
		case <-ctx.Done():
			return
		case err := <-done:
			isPublishers := errors.Is(err, publish.ErrUnpublished) // the upkeep reports the database's failures
			if isPublishers && !failing && ctx.Err() == nil {
				advice.ResendFailed.Log(r.DB.Settings.Logger, err, r.fields())
			}

			failing = isPublishers
		}
	}
}

// pass is one attempt to publish all outputs that are due.
type pass struct {
	*Relay

	lease       string // shared by the processes of one program that have the same publishers
	owner       identity.Key
	leasedUntil time.Time

	failed  publish.Failures
	failure error // the first of a publisher
}

var errOtherResends = errors.New("another process publishes the outputs")

func (r *Relay) resendAll(ctx context.Context, owner identity.Key) error {
	names := r.Publishers.Names()
	if len(names) == 0 {
		return nil
	}

	p := &pass{
		Relay: r, owner: owner, failed: make(publish.Failures),
		lease: fmt.Sprintf("resend %08x%08x", program(), crc32.ChecksumIEEE([]byte(strings.Join(names, "\n")))),
	}
	err := r.DB.EachShard(ctx, func(shard *store.DB) error { return p.resendShard(ctx, shard) })

	return errors.Join(p.failure, err)
}

// resendShard goes through the outputs in the order of their commits, which keeps the order within a topic.
func (p *pass) resendShard(ctx context.Context, shard *store.DB) error {
	for after := (store.Position{}); ; {
		start := time.Now()

		page, err := readDue(ctx, shard, after)
		if err != nil {
			return err
		}

		for _, w := range page {
			if err := p.resend(ctx, shard, w); err != nil {
				return err
			}
		}

		if len(page) < pageSize {
			return nil
		}

		if after = page[len(page)-1].Position(); len(p.failed) > 0 {
			store.Sleep(ctx, min(restPerWork*time.Since(start), time.Second))
		}
	}
}

// readDue returns a page of the outputs that have waited for long enough.
func readDue(ctx context.Context, shard *store.DB, after store.Position) (due []store.Waiting, err error) {
	err = shard.Read(ctx, func(tx *store.Tx) error {
		now, err := shard.Upkeep.Clock(ctx, tx)
		if err != nil {
			return err
		}

		due, err = shard.Ledger.WaitingOutputs(ctx, tx, after, pageSize)
		for len(due) > 0 && now.Time().Sub(due[len(due)-1].Since.Time()) < shard.Timing.Resend {
			due = due[:len(due)-1]
		}

		return err
	})

	return due, err
}

// resend publishes the outputs of one event. It returns only the database's errors.
func (p *pass) resend(ctx context.Context, shard *store.DB, w store.Waiting) error {
	if w.IsStored {
		return nil
	}

	if err := p.keepLease(ctx); err != nil {
		return err
	}

	event := store.Event{Event: w.Event, Key: w.Key}

	var record store.Record

	err := shard.Read(ctx, func(tx *store.Tx) (err error) {
		record, err = shard.Ledger.Record(ctx, tx, w.Key, true)

		return err
	})
	if err != nil {
		return err
	}

	if outputs, ok := p.decodeOwn(w, record.Outputs); ok {
		if _, err := p.Publish(ctx, Delivery{Event: event, Outputs: outputs, shard: shard, failed: p.failed}); p.failure == nil {
			p.failure = err
		}

		// A refusal concerns only its own event.
		maps.DeleteFunc(p.failed, func(_ publish.Destination, err error) bool { return errors.Is(err, publish.ErrRefused) })
	}

	return nil
}

// decodeOwn returns the outputs if this process can publish any of them. Another service that shares the tables may use the name of
// a publisher for another broker, so the outputs must come from this program or from one of its consumers.
func (p *pass) decodeOwn(w store.Waiting, encoded []byte) (wire.Outputs, bool) {
	outputs, err := wire.DecodeOutputs(encoded)

	return outputs, err == nil && len(outputs.Kept) > 0 && (outputs.Program == program() || p.Handles(w.Event.Consumer))
}

// keepLease takes or renews the lease, which keeps several processes from publishing the same messages.
func (p *pass) keepLease(ctx context.Context) error {
	duration := p.DB.Timing.Resend
	if time.Until(p.leasedUntil) > duration/2 {
		return nil
	}

	until := time.Now().Add(duration)

	err := p.DB.Within(ctx, store.Limits{Lock: time.Second}, func(tx *store.Tx) error {
		leads, err := p.DB.Upkeep.Lead(ctx, tx, p.lease, p.owner, duration)
		if err == nil && !leads {
			err = errOtherResends
		}

		return err
	})
	if err == nil {
		p.leasedUntil = until
	}

	return err
}
