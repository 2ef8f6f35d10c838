//go:build incidents

// Package incidents_test takes the README's service through incidents and ordinary days, and compares what inbox status, the
// console and a Prometheus server report. The inbox runs in real time; only the rules are accelerated.
package incidents_test

import (
	"slices"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestMain(m *testing.M) {
	process.Main(serviceVariable, runService)
	running.SetParallel(len(days)) // they mostly wait
	m.Run()
}

const (
	unhealthy = "InboxConsumerUnhealthy billing"
	// longPause exceeds the minute for which Inbox.Health tolerates failures.
	longPause = 70 * time.Second
)

var days = map[string]func(d *day){
	"an event blocks its queue until the handler is fixed": func(d *day) {
		p := d.start("billing")
		d.publish(blocking)
		d.expect("failing", unhealthy)
		d.spec.Fixed = true
		d.start("billing")
		p.Kill(d.t)
		d.expect("healthy", "")
	},
	"a handler hangs": func(d *day) {
		d.start("billing")
		d.publish(hanging)
		d.expect("stalled", unhealthy)
	},
	"rare events are all poisoned": func(d *day) {
		d.start("billing")
		d.publish(poisoned)
		time.Sleep(longPause)
		d.publish(poisoned)
		d.expect("failing", unhealthy)
	},
	"a handler hangs under AddHandler, beside a stored event": func(d *day) {
		d.spec.Mode = underAddHandler
		d.start("billing")
		d.publish(postponed, hanging)
		d.expect("stalled", unhealthy)
	},
	"all events fail under AddHandler": func(d *day) {
		d.spec.Mode = underAddHandler
		d.start("billing")
		d.pause = func() {
			d.publish(blocking)
			time.Sleep(5 * time.Second)
		}
		d.expect("failing", unhealthy)
	},
	"scrapes time out during an incident": func(d *day) {
		d.spec.SlowScrapes = true
		d.start("billing")
		d.publish(blocking)
		d.expect("failing", unhealthy)
	},
	"a healthy service begins to crash": func(d *day) {
		d.work().Kill(d.t)
		d.pause = func() { d.start("billing").Kill(d.t) }
		d.expect("restarting", unhealthy)
	},
	"nine of ten events are poisoned": func(d *day) {
		d.spec.Retries = 0
		d.start("billing")
		d.pause = func() {
			d.publish(slices.Repeat([]string{poisoned}, 9)...)
			d.publish(ordinary)
			time.Sleep(3 * time.Second)
		}
		d.expect("healthy", "InboxMostAttemptsFail billing")
	},
	"long retries end in the poison queue, and a success follows": func(d *day) {
		poisonAfterLongRetries(d)
		d.publish(ordinary)
		d.expect("healthy", "")
	},
	"long retries end in the poison queue, and a restart follows": func(d *day) {
		old := poisonAfterLongRetries(d)
		d.start("billing")
		old.Stop(d.t)
		d.expect("healthy", "")
	},
	"one stored event fails until it is cancelled": func(d *day) {
		d.store(underAddHandler)
		d.publish(blocking)
		d.expectOrdinary("healthy")
		d.cancelStored()
		d.hold(10*time.Second, "healthy", "")
	},
	"one event is postponed": func(d *day) {
		d.store(underAddHandler)
		d.publish(postponed)
		d.expectOrdinary("healthy")
	},
	"two events are postponed": func(d *day) {
		d.store(underAddHandler)
		d.publish(postponed, postponed)
		d.expectOrdinary("healthy")
	},
	"a stored event is slow, within its timeout": func(d *day) {
		d.store(underSubscriber)
		d.publish(slow)
		d.expectOrdinary("healthy")
	},
	"a replica succeeds between two failures": func(d *day) {
		d.spec.Retries = 0
		d.start("billing")
		d.publish(poisoned)
		d.await(`inbox_failures_total{job=%q} > 0`, d.db.Schema)
		d.hold(10*time.Second, "healthy", "")
		d.succeedInReplica()
		d.hold(longPause, "healthy", "")
		d.publish(poisoned)
		d.hold(30*time.Second, "healthy", "")
	},
	"a failing consumer loses its broker": func(d *day) {
		d.start("billing")
		d.publish(blocking)
		d.expect("failing", unhealthy)
		d.wire.Unplug()
		d.hold(longPause, "failing", unhealthy)
	},
	"one of two roles is killed": func(d *day) {
		d.start("mailer")
		d.work().Kill(d.t)
		d.expect("down", unhealthy)
	},
	"the only process is killed": func(d *day) {
		d.work().Kill(d.t)
		d.expect("down", "InboxDatabaseNotReached")
	},
	"a marked job keeps crashing": func(d *day) {
		d.work().Stop(d.t)
		d.mark("scales-to-zero")
		d.pause = func() { d.start("billing").Kill(d.t) }
		d.expect("restarting", unhealthy)
	},
	"a marked job runs briefly": func(d *day) {
		d.work().Stop(d.t)
		d.mark("scales-to-zero")

		for range 3 {
			d.work().Stop(d.t)
		}

		d.expectOrdinary("idle")
	},
	"a deployment": func(d *day) {
		old := d.work()
		d.start("billing")
		old.Stop(d.t)
		d.expectOrdinary("healthy")
	},
	"a handler is renamed beside a quiet handler": func(d *day) {
		old := d.start("billing", "mailer")
		d.start("invoicing", "mailer")
		old.Stop(d.t)
		d.mark("retired")
		d.expectOrdinary("retired")
	},
	"no message arrives": func(d *day) {
		d.start("billing")
		d.expectOrdinary("healthy")
	},
	"silence follows a single failure": func(d *day) {
		d.start("billing")
		d.publish(poisoned)
		d.await(`increase(inbox_failures_total{job=%q}[5m]) > 0`, d.db.Schema)
		d.expectOrdinary("healthy")
	},
}

func poisonAfterLongRetries(d *day) *process.Process {
	d.spec.Retries = int(longPause.Seconds())
	p := d.start("billing")
	d.publish(poisoned)
	d.expect("failing", unhealthy)

	return p
}

func TestStatusConsoleAndAlertsAgree(t *testing.T) {
	t.Parallel()

	server := startPrometheus(t)

	for name, run := range days {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(newDay(t, server))
		})
	}
}
