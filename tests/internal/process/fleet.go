package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// ReconnectRace is a known data race of watermill-amqp v3.1.0, which replaces a channel without a lock when it reconnects.
const ReconnectRace = "amqp.(*ConnectionWrapper).handleConnectionClose()"

// fleetPatience covers the timeouts after which brokers and leases hand over the messages of a killed instance.
const fleetPatience = 5 * time.Minute

// Fleet is the instances of a service. The test fails if an instance ends by itself or has a data race, and a failed test
// shows the end of each instance's standard error. A fleet belongs to its test's goroutine.
type Fleet struct {
	Variable  string // see [Main]
	Program   string // another build of the test's binary for the next instances, or ""
	Env       []string
	KnownRace string // the race detector's reports with this text are ignored

	Told Tally       // the lines of all instances
	All  []*Instance // the oldest first, including those that have ended
}

// Instance is a process of a [Fleet].
type Instance struct {
	*Process

	Told Tally // the lines of its standard output

	dir string // has its log, and the race detector's reports
}

const ready = "ready"

// Ready is for an instance, and lets [Fleet.Start] return.
func Ready() { fmt.Println(ready) }

// Start adds an instance, and waits until it has called [Ready].
func (f *Fleet) Start(t testing.TB, spec any) *Instance {
	t.Helper()

	in := &Instance{dir: t.TempDir()}

	log, err := os.Create(filepath.Join(in.dir, "log"))
	require.OK(t, err)

	defer log.Close()

	races := "GORACE=" + os.Getenv("GORACE") + " exitcode=0 log_path=" + filepath.Join(in.dir, "race")
	count := func(line string) {
		in.Told.Add(line)
		f.Told.Add(line)
	}

	in.Process, err = Command{
		Program: f.Program, Variable: f.Variable, Spec: spec, Env: append([]string{races}, f.Env...), OnLine: count, Stderr: log,
	}.Launch()
	require.OK(t, err)
	t.Cleanup(func() { f.inspect(t, in) })

	f.All = append(f.All, in)
	f.Await(t, "an instance is ready", func() bool { return in.Told.Count(ready) > 0 })

	return in
}

// Live returns the instances that the test has neither stopped nor killed, the oldest first.
func (f *Fleet) Live() []*Instance {
	return slices.DeleteFunc(slices.Clone(f.All), func(in *Instance) bool { return in.dismissed })
}

// Oldest returns the first live instance.
func (f *Fleet) Oldest() *Instance { return f.Live()[0] }

// Await waits until condition returns true. It fails at once if an instance has ended by itself.
func (f *Fleet) Await(t testing.TB, what string, condition func() bool) {
	t.Helper()

	require.EventuallyWithin(t, fleetPatience, what, func() bool {
		for _, in := range f.Live() {
			select {
			case <-in.ended:
				t.Fatalf("waited in vain, because an instance has ended: %s", what)
			default:
			}
		}

		return condition()
	})
}

// Finish waits until nothing is [Unfinished], and then stops the live instances, the newest first.
func (f *Fleet) Finish(t testing.TB, db *testdb.DB) {
	t.Helper()
	f.Await(t, "every event is finished", func() bool { return Unfinished(t, db) == 0 })

	for _, in := range slices.Backward(f.Live()) {
		in.Stop(t)
	}
}

// Unfinished returns the number of stored messages plus the number of unprocessed events.
func Unfinished(t testing.TB, db *testdb.DB) int {
	t.Helper()

	return db.Int(t, `SELECT (SELECT count(*) FROM `+db.Table("inbox_payloads")+`)
		+ (SELECT count(*) FROM `+db.Table("inbox")+` WHERE processed_at IS NULL)`)
}

// Log returns what the instance has written to its standard error.
func (in *Instance) Log(t testing.TB) string {
	t.Helper()

	text, err := os.ReadFile(filepath.Join(in.dir, "log"))
	require.OK(t, err)

	return string(text)
}

// inspect ends an instance after its test.
func (f *Fleet) inspect(t testing.TB, in *Instance) {
	t.Helper()

	const (
		separator = "=================="
		most      = 8 << 10 // bytes of the log
	)

	number := slices.Index(f.All, in)

	if end := in.End(syscall.SIGKILL); end != Killed && !in.dismissed {
		t.Errorf("instance %d has ended by itself: %s", number, end)
	}

	files, err := filepath.Glob(filepath.Join(in.dir, "race.*")) // the process's id is appended
	require.OK(t, err)

	for _, file := range files {
		reports, err := os.ReadFile(file)
		require.OK(t, err)

		for report := range strings.SplitSeq(string(reports), separator) {
			isKnown := f.KnownRace != "" && strings.Contains(report, f.KnownRace)
			if strings.Contains(report, "DATA RACE") && !isKnown {
				t.Errorf("instance %d has a data race:\n%s", number, report)
			}
		}
	}

	if t.Failed() {
		log := in.Log(t)
		t.Logf("the end of the log of instance %d:\n%s", number, log[max(0, len(log)-most):])
	}
}
