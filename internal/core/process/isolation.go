package process

import (
	"database/sql"
	"errors"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/pool/bypass"
)

// On MySQL and MariaDB, a handler's transaction can read from a snapshot that is older than what the same statement
// would see on a pool. Package session detects that, and names the isolation level that the handler needs. This file
// remembers that level for the consumer, and begins its later transactions there. batchisolation.go has the rules for
// batches.

// txOptions returns the options for a call's transaction. chosen is their isolation level if the inbox has chosen it,
// and otherwise sql.LevelDefault.
func (p *Processor) txOptions(c *Call) (opts *sql.TxOptions, chosen sql.IsolationLevel) {
	chosen = c.settings.isolation
	if learned := c.consumer.isolation.Load(); learned != nil && chosen == sql.LevelDefault {
		chosen = *learned
	}

	if chosen != sql.LevelDefault {
		return &sql.TxOptions{Isolation: chosen}, chosen
	}

	return p.ConfiguredOptions(c), chosen
}

// ConfiguredOptions returns the transaction options that the user has set for a call's consumer, or nil.
func (p *Processor) ConfiguredOptions(c *Call) *sql.TxOptions {
	if opts, ok := p.ConsumerOptions[c.Event.Consumer]; ok {
		return opts
	}

	return p.Options
}

// hasChosenIsolation reports whether the inbox has chosen the transaction's isolation level. Otherwise the level is the
// user's configured level or the server's default.
func (t *Transaction) hasChosenIsolation() bool { return t.isolation != sql.LevelDefault }

// toleratedConflicts is how many conflicts of an event only repeat its handler. While conflicts are rare, that costs the
// service less than the read locks of SERIALIZABLE.
const toleratedConflicts = 2

// keepsConflicting reports whether the call's next conflict may change its isolation level.
func (c *Call) keepsConflicting() bool {
	return c.settings.conflicts >= toleratedConflicts || c.IsThrottled()
}

// learnIsolation raises the level at which a consumer's next events begin. The session judges each of them again,
// because a handler may take another path.
func (p *Processor) learnIsolation(c *Call, level sql.IsolationLevel) {
	before := c.consumer.isolation.Load()
	if before != nil && level <= *before {
		return
	}

	raised := c.consumer.isolation.CompareAndSwap(before, &level)
	if !raised {
		return
	}

	fields := c.Event.LogFields().Add(watermill.LogFields{"isolation": level.String()})
	p.DB.Settings.Logger.Info("Inbox repeats a handler and now runs it at this isolation level, "+
		"because it could read from an outdated snapshot", fields)
}

// NoteSerializable implements [session.Handler].
func (m *Member) NoteSerializable() {
	site := bypass.CallSite()
	cause := errors.New("the statement at " + site + " needs this level")
	fields := m.Call.Event.LogFields().Add(watermill.LogFields{"call_site": site})

	m.transaction.p.Advice.WarnIn(m.Call.Event.Consumer, advice.Serializable, cause, fields)
}

// NoteUnfitIsolation implements [session.Handler].
func (m *Member) NoteUnfitIsolation(kept sql.IsolationLevel) {
	warning := advice.OutdatedSnapshot
	if kept == sql.LevelSerializable {
		warning = advice.Polling
	}

	m.transaction.p.Advice.WarnAt(warning, m.Call.Event.Event, nil)
}
