package process

import "maps"

// Checkpoint sets a savepoint and returns a function that rolls back to it, which also drops the messages, AfterCommit
// functions and Once names added since. The savepoint lasts until the transaction ends or its level is used again.
func (t *Tx) Checkpoint(level int) (restore func() error, err error) {
	rollBack, err := t.transaction.session.Checkpoint(level)
	if err != nil {
		return nil, err
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	registered, published, onceNames := len(t.afterCommit), len(t.kept.publications), maps.Clone(t.onceNames)

	return func() error {
		if err := rollBack(); err != nil {
			return err
		}

		t.mu.Lock()
		defer t.mu.Unlock()

		t.afterCommit, t.onceNames = t.afterCommit[:min(registered, len(t.afterCommit))], onceNames
		t.kept.truncate(published)

		return nil
	}, nil
}
