package cli

import (
	"fmt"
	"time"
)

// progress shows the progress of long work, if stderr is a terminal.
type progress struct {
	app   *app
	what  string // the word after the count, such as "copied"
	total int64  // or unknownTotal
	began time.Time
	shown time.Time // when the line was last printed
}

// unknownTotal is the total of work whose size is not known in advance.
const unknownTotal = 0

func (a *app) progress(what string, total int64) *progress {
	return &progress{app: a, what: what, total: total, began: time.Now()}
}

// at shows how many items are done.
func (p *progress) at(done int64) {
	share := 0.0
	if p.total > 0 {
		share = float64(done) / float64(p.total)
	}

	p.show(done, share)
}

// show shows how many items are done. share is the finished part of the work, from 0 to 1; if it is above 0, show also
// estimates the remaining time. It prints at most five times per second.
func (p *progress) show(done int64, share float64) {
	p.app.waits.advance()

	if !isTerminal(p.app.err) || time.Since(p.shown) < 200*time.Millisecond {
		return
	}

	p.app.waits.drawn.Store(true)
	p.shown = time.Now()
	took := time.Since(p.began)
	rate := float64(done) / max(took.Seconds(), 0.001)
	of := ""
	left := ""

	if p.total > 0 {
		of = fmt.Sprintf(" of %d", p.total)
	}

	if share > 0 {
		left = ", " + formatDuration(time.Duration(float64(took)*(1-share)/share)) + " left"
	}

	// The escape sequence erases the previous progress line.
	fmt.Fprintf(p.app.err, "\r\x1b[K%d%s %s, %.0f/s%s", done, of, p.what, rate, left)
}

func (p *progress) end() {
	if !p.shown.IsZero() {
		fmt.Fprint(p.app.err, "\r\x1b[K")
	}
}
