package delivery

import (
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/process"
)

// startProcess starts a consumer of the fixture's route in a child process. It hangs at a step of handling an event,
// after a number of others, unless the step is nowhere.
//
// A broker that is part of the process starts empty, so its producer publishes everything again.
func (f *fixture) startProcess(t *testing.T, hang point, after int) *process.Instance {
	t.Helper()

	p := f.processes.Start(t, childSpec{Database: process.DatabaseOf(f.db), Route: f.route, Output: f.output, Hang: hang, HangAfter: int64(after)})

	if f.broker().inProcess() {
		p.Send(t, f.events...)
	}

	return p
}

// killAt starts a process, kills it when it hangs, and returns the event at which it has hung.
func (f *fixture) killAt(t *testing.T, hang point, after int) (event string) {
	t.Helper()

	p := f.startProcess(t, hang, after)
	await(t, "a process that hangs "+string(hang), func() bool { return p.Told.Count("hangs") > 0 })
	p.Kill(t)

	return p.Told.After("hangs")[0]
}

// finish stops the processes, and fails unless each published event has exactly one effect.
func (f *fixture) finish(t *testing.T) {
	t.Helper()
	f.processes.Finish(t, f.db)
	process.RequireOnce(t, "effects", f.events, f.db.Lines(t, "SELECT event FROM "+f.db.Table("effects")))
}
