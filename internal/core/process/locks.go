package process

import "github.com/watermill-inbox/inbox/internal/advice"

// KeepsLocks implements [session.Handler].
func (m *Member) KeepsLocks() bool { return !m.transaction.p.Advice.Waives(advice.EarlyUnlock) }

// NoteEarlyUnlock implements [session.Handler].
func (m *Member) NoteEarlyUnlock() {
	m.transaction.p.Advice.WarnAt(advice.EarlyUnlock.Suspected, m.Call.Event.Event, nil)
}
