package main

import (
	"context"
)

// move copies a shop's database to another file while orders come in. The charges and the inbox are in the same copy,
// so they always agree. A service with real shops also has to remember the new file for its next start, and stop its other
// processes first: the old file still works, and has not heard of what happens from now on.
func (s *shops) move(ctx context.Context, name, file string) error {
	from := s.open[name]

	from.stopUpkeep() // its last write needs the connection

	conn, err := from.db.Conn(ctx) // the pool has only this one, so no handler runs meanwhile
	if err != nil {
		return err
	}
	defer conn.Close()

	if _, err := conn.ExecContext(ctx, `VACUUM INTO ?`, file); err != nil {
		return err
	}

	to, err := openShop(ctx, file)
	if err != nil {
		return err
	}

	s.mu.Lock()
	s.open[name] = to
	s.mu.Unlock()

	return from.close() // waiting handlers fail; their messages are redelivered, and use the new database
}
