package process

import "context"

// AfterCommit registers a function, and returns false if the handler has already returned.
func (m *Member) AfterCommit(fn func(context.Context)) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	if !m.Open() {
		return false
	}

	m.afterCommit = append(m.afterCommit, fn)

	return true
}

func (m *Member) afterCommitFuncs() []func(context.Context) {
	m.mu.Lock()
	defer m.mu.Unlock()

	return m.afterCommit
}

// AfterRollback calls fn once the transaction has ended without committing the event. If it already has, fn runs at
// once.
func (m *Member) AfterRollback(fn func()) {
	m.mu.Lock()
	m.afterRollback = append(m.afterRollback, fn)
	rolledBack := m.rolledBack
	m.mu.Unlock()

	if rolledBack {
		m.runAfterRollback()
	}
}

// runAfterRollback calls each function of AfterRollback once. The transaction must have ended without committing the
// event.
func (m *Member) runAfterRollback() {
	m.mu.Lock()
	due := m.afterRollback
	m.afterRollback = nil
	m.rolledBack = true
	m.mu.Unlock()

	for _, fn := range due {
		fn()
	}
}
