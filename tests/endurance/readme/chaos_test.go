package readme

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// fault ends with as many instances as it begins with. last lets the fault go on for a random time.
type fault struct {
	name string
	run  func(f *fleet, last func())
}

var faults = []fault{
	{"rolling deployment", func(f *fleet, _ func()) {
		for range len(f.Live()) {
			f.start()
			f.stop()
		}
	}},
	{"scaling up and down", func(f *fleet, last func()) {
		f.start()
		last()
		f.stop()
	}},
	{"lost connections", func(f *fleet, last func()) {
		f.toBroker.Cut()
		f.toDatabase.Cut()
		last()
	}},
	{"broker outage", func(f *fleet, last func()) {
		defer f.toBroker.Unplug()()

		last()
	}},
	{"refusing topic", func(f *fleet, last func()) {
		require.OK(f.t, os.WriteFile(f.spec.Refusal, nil, 0o600))
		last()
		require.OK(f.t, os.Remove(f.spec.Refusal))
	}},
	{"SIGKILL", func(f *fleet, _ func()) {
		f.Oldest().Kill(f.t)
		f.start()
	}},
}

// hungDeployment outlasts the handlers' grace period. It needs running handlers, so it has no variant in an outage.
var hungDeployment = fault{"deployment while handlers hang", func(f *fleet, last func()) {
	require.OK(f.t, os.WriteFile(f.spec.Hang, nil, 0o600))
	require.EventuallyWithin(f.t, patience, "a handler hangs", func() bool { return must(os.Stat(f.spec.Hang)).Size() > 0 })
	faults[0].run(f, last)
	require.OK(f.t, os.Remove(f.spec.Hang))
}}

// inDatabaseOutage returns the fault during a database outage, for which messages are already waiting.
func (inner fault) inDatabaseOutage() fault {
	return fault{inner.name + " in a database outage", func(f *fleet, last func()) {
		defer f.toDatabase.Unplug()()

		last()
		inner.run(f, last)
	}}
}

// openmeter PR 3141: closing the router sent the events in flight to the poison queue.
func TestChaos(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	for name, run := range onRabbitMQ {
		t.Run("rabbitmq/watermill "+name, func(t *testing.T) {
			t.Parallel()
			run(newFleet(t, "rabbitmq", false))
		})
	}

	for i, broker := range brokers {
		engine := []testdb.Engine{testdb.PGX, testdb.Pipelined, testdb.PQ}[i]

		t.Run(broker+"/a silent failover on "+engine.Name, func(t *testing.T) {
			t.Parallel()

			f := newFleet(t, broker, i > 0).inTurn(i)
			f.spec.Driver, f.spec.Timeout = engine.Driver, 8*time.Second
			runChaos(f, failOverSilently)
		})

		t.Run(broker+"/watermill in a restart", func(t *testing.T) {
			t.Parallel()
			restart(newFleet(t, broker, false).inTurn(i + 1))
		})

		for j, name := range []string{"watermill", "preset"} {
			isPreset, turn := name == "preset", i+j

			t.Run(broker+"/"+name, func(t *testing.T) {
				t.Parallel()

				f := newFleet(t, broker, isPreset).inTurn(turn)
				f.spec.DropsContext = isPreset == (broker != "rabbitmq") // each broker and each wiring runs with and without the option
				runChaos(f, injectFaults)
			})

			t.Run(broker+"/"+name+" in a clean deployment", func(t *testing.T) {
				t.Parallel()
				deployCleanly(newFleet(t, broker, isPreset).inTurn(turn + 1))
			})

			t.Run(broker+"/"+name+" with a producer's duplicates", func(t *testing.T) {
				t.Parallel()
				receiveDuplicates(newFleet(t, broker, isPreset).inTurn(turn))
			})
		}

		if broker == "kafka" { // an entry and its duplicate share a partition, and so an instance
			continue
		}

		for j, mode := range []string{inBatches, underAddHandler} {
			t.Run(broker+"/preset with a producer's duplicates "+mode, func(t *testing.T) {
				t.Parallel()

				f := newFleet(t, broker, true).inTurn(i/2 + j)
				f.spec.Ledger.Mode = mode
				receiveDuplicates(f)
			})
		}
	}
}

func runChaos(f *fleet, inject func(*fleet, *producer)) {
	f.spec.Call = 20 * time.Millisecond
	f.start()
	f.start()

	p := startProducer(f)
	inject(f, p)

	ids := p.finish()
	f.awaitOutputs(p.entries)
	f.account(ids)
	f.judgeOutputs(p.entries)
}

// failOverSilently has a fleet of its own, because it needs a short timeout, and no deployment may rescue the instances.
func failOverSilently(f *fleet, _ *producer) {
	awaitWork(f)

	for began, again := time.Now(), true; again; again = time.Since(began) < *duration {
		f.toDatabase.Vanish()
		awaitWork(f)
	}
}

func awaitWork(f *fleet) {
	receipts := len(f.receipts())
	require.EventuallyWithin(f.t, patience, "the service works", func() bool { return len(f.receipts()) > receipts+10 })
}

func injectFaults(f *fleet, p *producer) {
	random := rand.New(rand.NewPCG(*seed, 0))
	longest := 2 * time.Second
	round := append(slices.Clone(faults), faults[1].inDatabaseOutage())

	if *duration > 0 {
		longest = 20 * time.Second // outlasts the time that the presets give a running handler
		round = slices.Clone(faults)

		for _, inner := range faults {
			round = append(round, inner.inDatabaseOutage())
		}
	}

	round = append(round, hungDeployment)
	last := func() { <-time.After(longest/10 + time.Duration(random.Int64N(int64(longest)))) }
	began := time.Now()

	for n := 0; n < len(round) || time.Since(began) < *duration; n++ {
		if n%len(round) == 0 {
			random.Shuffle(len(round), func(i, j int) { round[i], round[j] = round[j], round[i] })
		}

		awaitWork(f) // each fault meets a service that is working

		next := round[n%len(round)]
		f.t.Logf("%s %s, after %d events", time.Now().Format(time.TimeOnly), next.name, len(p.ids.All()))
		next.run(f, last)
	}
}

// producer publishes events of all kinds at a steady rate, and some events twice.
type producer struct {
	stop    func()
	entries int // how many the ledger has been sent; read it after stop

	ids running.List[string]
}

const (
	interval = 50 * time.Millisecond
	// maxBacklog pauses the producer, because some of Watermill's subscribers handle only one message at a time.
	maxBacklog = 100
	burst      = 3 * poolSize
)

var kinds = append(slices.Repeat([]string{healthy, quits, healthy, logs, flaky, forgets}, 8), nacks, refuses, declined, panics, cancels, drops, drops, drops)

func startProducer(f *fleet) *producer {
	ctx, cancel := context.WithCancel(f.t.Context())

	var producing sync.WaitGroup

	p := &producer{stop: func() {
		cancel()
		producing.Wait()
	}}
	f.t.Cleanup(p.stop)

	producing.Go(func() {
		for n := 0; ctx.Err() == nil; <-time.After(interval) {
			if n-len(f.receipts())-len(f.poisoned()) < maxBacklog {
				id := fmt.Sprintf("%s-%d", kinds[n%len(kinds)], n)
				p.publish(f, "orders", id, isSentTwice(id))
				n++
			}
		}
	})

	producing.Go(func() { // bursts for the busy handler
		for n := 0; ctx.Err() == nil; <-time.After(time.Second) {
			for done := len(f.reported()); n-done < burst; n++ {
				p.publish(f, "reports", fmt.Sprintf("%s-%d", report, n), false)
			}
		}
	})

	producing.Go(func() { // each account has entries that could overtake a delayed output
		for ; ctx.Err() == nil; <-time.After(4 * interval) {
			if p.entries-len(byEvent(f.booked())) < 4*accounts {
				p.publishEntry(f)
			}
		}
	})

	return p
}

func (p *producer) publishEntry(f *fleet) {
	id := entryID(p.entries)
	if err := f.publish("entries", id); err != nil {
		f.t.Errorf("publishing %s: %v", id, err)
	}

	p.entries++
}

func (p *producer) publish(f *fleet, topic, id string, twice bool) {
	err := f.publish(topic, id)
	if err == nil && twice {
		err = f.publish(topic, id)
	}

	if err != nil {
		f.t.Errorf("publishing %s: %v", id, err)
	}

	p.ids.Add(id)
}

// finish stops the producer, and returns the ids of its events.
func (p *producer) finish() []string {
	p.stop()

	return p.ids.All()
}
