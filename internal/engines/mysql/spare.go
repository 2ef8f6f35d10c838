package mysql

import "github.com/watermill-inbox/inbox/internal/store"

// A spare is an unused savepoint that was set in advance or was not released. A handler's next own transaction uses it,
// which saves a round trip. See [store.SpareKeeper].

var _ store.SpareKeeper = Engine{}

// CanKeepSpare returns true. No RELEASE is needed to find out whether the server has ended the transaction, because the
// guard notices that; see guard.go.
func (Engine) CanKeepSpare(*store.Tx) bool { return true }

// RenewSpare returns a plain SAVEPOINT, which replaces an older savepoint of the same name.
func (Engine) RenewSpare() string { return `SAVEPOINT ` + store.SpareName }

// ReleaseSpare returns "", because writes cost the same inside a savepoint: it is only a position in the undo log.
func (Engine) ReleaseSpare() string { return "" }
