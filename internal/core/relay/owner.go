package relay

import (
	"context"
	"fmt"
	"hash/crc32"
	"strings"
	"sync"
	"time"

	"github.com/watermill-inbox/inbox/internal/ops/heartbeat"
	"github.com/watermill-inbox/inbox/internal/store"
)

// This file decides which process resends an event's outputs.
//
// Two services on the same tables may use one publisher name for different brokers, so a process resends only the
// outputs of its own consumers. Without inbox.Plugin, a process learns of a consumer only with its first message. Until
// then it may "adopt" the consumer's outputs, if the same program has saved them.

// program identifies this process's main package. It is 0 if the package has no name of its own.
var program = sync.OnceValue(func() uint32 { return hashProgram(heartbeat.Program()) })

func hashProgram(path string) uint32 {
	if path == "command-line-arguments" { // every binary from `go build main.go`
		return 0
	}

	return crc32.ChecksumIEEE([]byte(path))
}

// mayAdopt reports whether this process may resend the outputs that its program has saved for a consumer which it does
// not know. That requires a process without inbox.Plugin, a program with a name, and that no live process runs the
// consumer. The last condition cannot be checked just after a database outage, when even live processes have no recent
// heartbeat, so mayAdopt then returns false.
func (p *pass) mayAdopt(consumer string) bool {
	if p.HasPlugin() || program() == 0 || heartbeat.IsRun(p.processes, consumer) {
		return false
	}

	// SinceOutage is negative until other processes have had time to notice the end of the last outage.
	othersHadTimeToRecover := p.DB.Outages.SinceOutage() > 0

	return othersHadTimeToRecover
}

// readProcesses renews p.processes if they are older than a heartbeat.
func (p *pass) readProcesses(ctx context.Context) error {
	if time.Since(p.processesAt) < p.DB.Timing.Heartbeat {
		return nil
	}

	snapshot, err := heartbeat.Read(ctx, p.DB)
	if err == nil {
		p.processes = snapshot.Processes()
		p.processesAt = time.Now()
	}

	return err
}

// keepLease takes or renews a consumer's lease, which keeps the processes that have the same publishers from sending
// the same messages. leads reports whether this process has the lease. If it does not, the pass skips the consumer from
// now on. The lease of another service's consumer is never taken.
func (p *pass) keepLease(ctx context.Context, consumer string) (leads bool, err error) {
	duration := p.DB.Timing.Resend
	if time.Until(p.leasedUntil[consumer]) > duration/2 {
		return true, nil
	}

	isForeign, err := p.IsForeign(ctx, consumer)
	if err != nil || isForeign {
		p.skipped[consumer] = true

		return false, err
	}

	until := time.Now().Add(duration)

	leads, err = p.lead(ctx, consumer, duration)
	if err != nil || !leads {
		p.skipped[consumer] = true

		return false, err
	}

	p.leasedUntil[consumer] = until

	return true, nil
}

// yieldLeases ends the leases of a pass that has failed, so that a process with a working publisher gets its turn.
func (p *pass) yieldLeases(ctx context.Context) {
	p.Save() // the next process must not repeat what this pass has published

	for consumer := range p.leasedUntil {
		_, _ = p.lead(ctx, consumer, 0) // after an error, the next pass tries again
	}
}

func (p *pass) lead(ctx context.Context, consumer string, duration time.Duration) (leads bool, err error) {
	consumerHash := crc32.ChecksumIEEE([]byte(consumer))
	publishersHash := crc32.ChecksumIEEE([]byte(strings.Join(p.Publishers.Names(), "\n")))
	lease := fmt.Sprintf("resend %08x%08x", consumerHash, publishersHash)

	err = p.DB.Within(ctx, store.Limits{Lock: time.Second}, func(tx *store.Tx) (err error) {
		leads, err = p.DB.Upkeep.Lead(ctx, tx, lease, p.owner, duration)

		return err
	})

	return leads, err
}
