package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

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
	db         *sql.DB
	inbox      *inbox.Inbox
	stopUpkeep func()
}

func (s *shops) addBilling(router *message.Router, orders message.Subscriber) {
	router.AddMiddleware(inbox.Pick(s.inboxOf)) // instead of the Middleware of a single inbox
	router.AddConsumerHandler("billing", topic, orders, charge)
}

// inboxOf returns the inbox for a message: the one in the database that the handler writes to. An error nacks the
// message.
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
	db, err := sql.Open("sqlite", "file:"+file+"?_pragma=busy_timeout(10000)&_pragma=journal_mode(wal)&_txlock=immediate")
	if err != nil {
		return nil, err
	}

	db.SetMaxOpenConns(1) // move relies on this

	// There is no unique constraint, so handling an order twice would charge it twice.
	if _, err := db.ExecContext(ctx, `CREATE TABLE IF NOT EXISTS charges (order_id TEXT NOT NULL)`); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", file, err), db.Close())
	}

	ib, err := inbox.New(db, inbox.SQLite, inbox.WithRetention(30*24*time.Hour))
	if err == nil {
		err = ib.Migrate(ctx)
	}

	if err != nil {
		return nil, errors.Join(err, db.Close())
	}

	return &shop{db, ib, startUpkeep(ctx, ib)}, nil
}

// startUpkeep does an inbox's background work until stop is called. It replaces Inbox.Plugin, with which each
// unavailable database would delay the router's start.
func startUpkeep(ctx context.Context, ib *inbox.Inbox) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // ends after the router

	var upkeep sync.WaitGroup
	upkeep.Go(func() { _ = ib.Run(ctx) }) // Run logs its error

	return func() {
		cancel()
		upkeep.Wait()
	}
}

func (s *shop) close() error {
	s.stopUpkeep()

	return s.db.Close()
}

func (s *shops) close() error {
	var errs []error
	for _, shop := range s.open {
		errs = append(errs, shop.close())
	}

	return errors.Join(errs...)
}
