package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
)

// shopKey is the metadata that says which shop an order belongs to.
const shopKey = "shop"

// shops are the tenants. Each has its own database, with its charges and its inbox.
type shops struct {
	mu   sync.RWMutex
	open map[string]*shop
}

type shop struct {
	db    *sql.DB
	inbox *inbox.Inbox
}

// inboxOf returns the inbox for a message: the one in the database that the handler writes to. An error nacks the
// message. This is all that a service with several databases adds.
func (s *shops) inboxOf(msg *message.Message) (*inbox.Inbox, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()

	shop, ok := s.open[msg.Metadata.Get(shopKey)]
	if !ok {
		return nil, errors.New("no such shop")
	}

	return shop.inbox, nil
}

// charge is the handler. It does not know about shops: the transaction belongs to the right database.
func charge(msg *message.Message) error {
	tx, ok := inbox.TxFromContext(msg.Context())
	if !ok {
		return errors.New("no inbox in front of this handler")
	}

	_, err := tx.ExecContext(msg.Context(), `INSERT INTO charges (order_id) VALUES (?)`, string(msg.Payload))

	return err
}

func openShops(ctx context.Context, dir string, names ...string) (*shops, error) {
	s := &shops{open: make(map[string]*shop)}

	for _, name := range names {
		opened, err := openShop(ctx, filepath.Join(dir, name+".db"))
		if err != nil {
			return nil, errors.Join(err, s.close())
		}

		s.open[name] = opened
	}

	return s, nil
}

func openShop(ctx context.Context, file string) (*shop, error) {
	db, err := sql.Open("sqlite", "file:"+file+"?_pragma=busy_timeout(10000)&_pragma=journal_mode(wal)")
	if err != nil {
		return nil, err
	}

	db.SetMaxOpenConns(1) // move relies on this

	// There is no unique constraint, so handling an order twice would charge it twice.
	if _, err := db.ExecContext(ctx, `CREATE TABLE IF NOT EXISTS charges (order_id TEXT NOT NULL)`); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", file, err), db.Close())
	}

	ib, err := inbox.New(db, inbox.SQLite)
	if err == nil {
		err = ib.Migrate(ctx)
	}

	if err != nil {
		return nil, errors.Join(err, db.Close())
	}

	return &shop{db, ib}, nil
}

// move copies a shop's database to another file while orders come in. The charges and the inbox are in the same copy,
// so they always agree. A service with real shops also has to remember the new file for its next start, and stop its other
// processes first: the old file still works, and has not heard of what happens from now on.
func (s *shops) move(ctx context.Context, name, file string) error {
	from := s.open[name]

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

	return from.db.Close() // waiting handlers fail; their messages are redelivered, and use the new database
}

func (s *shops) close() error {
	var errs []error
	for _, shop := range s.open {
		errs = append(errs, shop.db.Close())
	}

	return errors.Join(errs...)
}
