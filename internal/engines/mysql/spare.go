package mysql

import "github.com/watermill-inbox/inbox/internal/store"

var _ store.SpareKeeper = Engine{}

// CanKeepSpare returns true: the guard notices if the server has ended the transaction.
func (Engine) CanKeepSpare(*store.Tx) bool { return true }

// RenewSpare returns a plain SAVEPOINT, which replaces an older savepoint of the same name.
func (Engine) RenewSpare() string { return `SAVEPOINT ` + store.SpareName }

// ReleaseSpare returns "": a savepoint is only a position in the undo log.
func (Engine) ReleaseSpare() string { return "" }
