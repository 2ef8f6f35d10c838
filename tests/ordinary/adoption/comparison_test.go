package adoption_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestShopDiffersOnlyInRepeatedEffects(t *testing.T) {
	t.Parallel()

	if !running.Slow(t) {
		return
	}

	if running.SamplesEngines() {
		compareShops(t, ordinary, "kafka", "nats")
		compareShops(t, withPoisonQueue, "rabbitmq")

		return
	}

	compareShops(t, ordinary, "rabbitmq", "kafka", "nats")
	compareShops(t, withPoisonQueue, "rabbitmq", "kafka", "nats")
}

func compareShops(t *testing.T, w wiring, brokers ...string) {
	plain := build(t, revertDiff(t, w))
	adopted := build(t, readmeService(t, w))

	for _, kind := range brokers {
		t.Run(w.name+"/"+kind, func(t *testing.T) {
			t.Parallel()

			var (
				want, calm, plainWithFaults, withFaults outcome
				runs                                    sync.WaitGroup
			)

			run := func(name string, program string, faults bool, result *outcome) {
				runs.Go(func() { t.Run(name, func(t *testing.T) { *result = runScenario(t, w, program, kind, faults) }) })
			}

			run("plain", plain, false, &want)
			run("with the inbox", adopted, false, &calm)
			run("plain, with faults", plain, true, &plainWithFaults)
			run("with the inbox and faults", adopted, true, &withFaults)
			runs.Wait()

			require.Equal(t, "the plain shop's receipts", want.Effects["receipts of ann"], []string{"ann-0 100", "ann-1 101", "ann-2 102", "ann-3 103", "ann-4 104"})
			require.Equal(t, "with the inbox, without faults", calm, want)

			withFaults.Repeated = 0 // messages that were published again under the same UUID
			require.Equal(t, "with the inbox and faults", withFaults, want)

			require.Equal(t, "the plain shop with faults, apart from repetitions", plainWithFaults.firstEffects(), want.Effects)

			for _, effects := range []string{"entries of ann", "receipts of ann", "booked of ann"} {
				if len(plainWithFaults.Effects[effects]) <= len(want.Effects[effects]) {
					t.Errorf("the faults did not repeat the plain shop's %s", effects)
				}
			}
		})
	}
}

func build(t *testing.T, service string) (program string) {
	t.Helper()

	program = filepath.Join(t.TempDir(), "shop")
	runGo(t, "build", "-ldflags=-s -w", "-o", program, overlayShop(t, service), "./testdata/shop")

	return program
}

// outcome is everything that the shop's users can observe.
type outcome struct {
	Effects  map[string][]string // the rows of a table or the messages of a topic, by account and in order
	Balances []string
	Repeated int // messages whose UUID had arrived before; they are not among the effects
}

// firstEffects returns the first occurrence of each effect.
func (o outcome) firstEffects() map[string][]string {
	first := make(map[string][]string)

	for name, effects := range o.Effects {
		for _, effect := range effects {
			if !slices.Contains(first[name], effect) {
				first[name] = append(first[name], effect)
			}
		}
	}

	return first
}

// accounts are the topics on which each account pays.
var accounts = map[string]string{"ann": "orders", "bob": "orders", "cat": "refunds", "dan": "refunds"}

// runScenario books five payments for each account and a manual correction. A poison queue also gets an invalid payment.
//
// With faults, handlers fail after they have written and published. The shop is killed while one handler is between its
// writes and another event is being published. Finally, the producers send every payment again.
func runScenario(t *testing.T, w wiring, program, kind string, faults bool) outcome {
	t.Helper()

	s := newShop(t, program, kind)
	if faults {
		s.broker.AckWait, s.broker.StallAt = 2*time.Second, "cat-2"
		s.failTwice(t, "ann-1", "dan-0")
	}

	s.start(t)
	s.payAll(t, 0, 2)
	s.awaitPayments(t)
	s.pay(t, "cat", 2)

	if faults {
		s.awaitLine(t, "stalled")
		unlock := s.lockAudit(t)
		s.pay(t, "ann", 2)
		s.awaitBlockedHandler(t)
		s.kill()
		unlock()

		s.broker.StallAt = ""
		s.start(t)
		s.awaitPayments(t) // through the broker's redelivery alone
	} else {
		s.pay(t, "ann", 2)
	}

	s.pay(t, "bob", 2)
	s.pay(t, "dan", 2)

	if w == withPoisonQueue {
		s.publish(t, "orders", payment{Account: "ann", Reference: "invalid"})
		s.awaitMessage(t, "invalid")
	}

	s.postCorrection(t, payment{Account: "eve", Reference: "correction", Cents: 7})
	s.payAll(t, 3, 4)

	if faults {
		s.payAll(t, 0, 4)
	}

	s.payAll(t, 4, 5) // each account is in order, so its last payment follows all duplicates
	s.awaitPayments(t)

	return s.outcome(t)
}

func (s *shop) payAll(t *testing.T, from, to int) {
	t.Helper()

	for number := from; number < to; number++ {
		for account := range accounts {
			s.pay(t, account, number)
		}
	}
}

func (s *shop) pay(t *testing.T, account string, number int) {
	t.Helper()

	p := payment{Account: account, Reference: fmt.Sprint(account, "-", number), Cents: 100 + number}
	s.expected[p.Reference] = true
	s.publish(t, accounts[account], p)
}
