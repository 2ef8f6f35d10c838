package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const waitsHelp = `A command that has had no answer for 10 seconds says why, and keeps waiting.
The checks (doctor, stale, and status without --watch) exit with 3 instead:
within a minute on a locked table or a frozen server, and otherwise after five
minutes without an answer.`

// These durations are multiples of waits.patience, which is 10 s. waitsHelp states them.
const (
	repeatEvery  = 2  // the pause between two reports of the same wait
	blockedLimit = 3  // a check's wait for a locked table or a frozen server
	slowLimit    = 30 // a check's wait for any answer
	returnLimit  = 2  // how long a cancelled check may take to print its results
)

// waits reports a command's waits, and limits the waits of a check. It measures the time since the last answer instead
// of the total time, so that long work is not cut off. A wait for the user or for a pipe uses no connection, and does
// not count.
type waits struct {
	err      io.Writer
	patience time.Duration

	isCheck     atomic.Bool  // cron jobs and probes need the command to end
	advanced    atomic.Bool  // the work has advanced since watch last looked
	drawn       atomic.Bool  // the command has shown its own progress since watch last looked
	bucketCalls atomic.Int32 // the running requests to a bucket

	mu        sync.Mutex
	databases []database
}

func (w *waits) advance() { w.advanced.Store(true) }

func (w *waits) addDatabase(d database) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.databases = append(w.databases, d)
}

func (w *waits) forgetDatabases() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.databases = nil
}

// busyDatabases returns the databases to which a connection is in use, or is being opened.
func (w *waits) busyDatabases() []database {
	w.mu.Lock()
	defer w.mu.Unlock()

	return slices.DeleteFunc(slices.Clone(w.databases), func(d database) bool { return d.pool.Stats().InUse == 0 })
}

// run calls command, and returns when it has ended. If a check waits for too long, run cancels it, and returns the
// cause. The command may then still be running, because drivers ignore the context in some calls.
func (w *waits) run(ctx context.Context, command func(ctx context.Context)) error {
	running, ended := context.WithCancel(context.WithoutCancel(ctx))

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	go func() {
		defer ended()

		command(ctx)
	}()

	err := w.watch(running)

	cancel()
	sleep(running, returnLimit*w.patience)

	return err
}

// watch reports waits until ctx ends. It returns an error as soon as a check has to give up.
func (w *waits) watch(ctx context.Context) error {
	var (
		began      = time.Now()
		looked     = began
		shown      = began // when the user last saw a sign of life
		waited     time.Duration
		nextReport = w.patience
	)

	for sleep(ctx, w.patience/10) {
		isBusy := len(w.busyDatabases()) > 0 || w.bucketCalls.Load() > 0
		if isBusy {
			waited += time.Since(looked)
		}

		looked = time.Now()
		if w.drawn.Swap(false) {
			shown = looked
		}

		if w.advanced.Swap(false) {
			waited = 0
			nextReport = w.patience

			// Only a terminal shows progress, because cron mails any output.
			if isBusy && isTerminal(w.err) && time.Since(shown) > w.patience {
				w.print("still working after " + formatDuration(time.Since(began)))
				shown = looked
			}
		}

		if waited >= nextReport {
			if err := w.report(ctx, waited); err != nil {
				return err
			}

			nextReport += repeatEvery * w.patience
		}
	}

	return nil
}

// report prints the cause of a wait, or returns it if a check has reached its limit.
func (w *waits) report(ctx context.Context, waited time.Duration) error {
	cause, isBlocked := w.findCause(ctx)

	limit := slowLimit * w.patience
	if isBlocked {
		limit = blockedLimit * w.patience
	}

	isStillWaiting := ctx.Err() == nil && !w.advanced.Load()
	if isStillWaiting && w.isCheck.Load() && waited >= limit {
		return fmt.Errorf("the check is incomplete after waiting for %s: %s", formatDuration(waited), cause)
	}

	if isStillWaiting {
		w.print(fmt.Sprintf("still waiting after %s: %s", formatDuration(waited), cause))
	}

	return nil
}

func (w *waits) findCause(ctx context.Context) (cause string, isBlocked bool) {
	if w.bucketCalls.Load() > 0 {
		return "the bucket is large, is slow or does not answer", false
	}

	for _, d := range w.busyDatabases() {
		if obstacle := d.findObstacle(ctx, w.patience/2); obstacle != "" {
			return obstacle, true
		}
	}

	return "a statement is slow, waits for another transaction, or has lost its connection", false
}

func (w *waits) print(line string) {
	if isTerminal(w.err) {
		line = "\r\x1b[K" + line // replaces a progress line
	}

	fmt.Fprintln(w.err, line)
}

// sleep reports whether d has passed before the end of ctx.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// synchronized returns a writer that a command and its waits can share.
func synchronized(w io.Writer) io.Writer {
	if _, ok := w.(*os.File); ok { // a file has its own lock, and isTerminal needs its type
		return w
	}

	return &lockedWriter{to: w}
}

type lockedWriter struct {
	mu sync.Mutex
	to io.Writer
}

func (w *lockedWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	return w.to.Write(p)
}
