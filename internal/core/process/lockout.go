package process

import (
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/pool/bypass"
)

var errLockout = errors.New("a statement has failed, because the handler holds the database's write lock")

// WarnOfLockout implements [bypass.Event], and warns once for each consumer and call site. A transaction that still
// waits for its claim has no lock, and a short transaction is no worse than any other writer.
func (t *Transaction) WarnOfLockout() {
	m := t.running.Load()
	if m == nil || time.Since(t.began) < t.p.DB.Timing.Bypass {
		return
	}

	site := bypass.CallSite()
	scope := m.Call.Event.Consumer + " " + site
	fields := m.Call.Event.LogFields().Add(watermill.LogFields{"call_site": site})

	// The statement may come from the user's logger, which then holds its lock.
	go t.p.Advice.WarnIn(scope, advice.BlockingHandler, errLockout, fields)
}
