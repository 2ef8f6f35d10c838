package main

import (
	"context"
	"database/sql"
	"net"
	"sync/atomic"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"

	"github.com/watermill-inbox/inbox/pgxinbox"
)

// poolSize is the number of connections in comparisons that add a round-trip time.
const poolSize = 16

// roundTrip is a dialer whose connections delay each request. Unlike a proxy, it takes little processor time from the database.
type roundTrip time.Duration

func (r roundTrip) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return conn, err
	}

	sleeper, err := newSleeper()
	if err != nil {
		return nil, firstOf(err, conn.Close())
	}

	return delayedConn{conn, sleeper, time.Duration(r)}, nil
}

// Dial and DialTimeout complete [pq.Dialer]. lib/pq prefers DialContext.
func (r roundTrip) Dial(network, address string) (net.Conn, error) {
	return r.DialContext(context.Background(), network, address)
}

func (r roundTrip) DialTimeout(network, address string, _ time.Duration) (net.Conn, error) {
	return r.Dial(network, address)
}

// requests counts the requests of all delayed connections.
var requests atomic.Int64

type delayedConn struct {
	net.Conn

	sleeper sleeper
	delay   time.Duration
}

func (c delayedConn) Close() error { return firstOf(c.Conn.Close(), c.sleeper.close()) }

func (c delayedConn) Write(request []byte) (int, error) {
	requests.Add(1)

	if c.delay > 0 {
		if err := c.sleeper.sleep(c.delay); err != nil {
			return 0, err
		}
	}

	return c.Conn.Write(request)
}

// openRemote opens a pool of poolSize connections with an additional round-trip time.
func (b bench) openRemote(driver string, rtt time.Duration) (db *sql.DB, err error) {
	switch driver {
	case "mysql":
		config, err := mysql.ParseDSN(b.mariadb)
		if err != nil {
			return nil, err
		}

		config.DialFunc = roundTrip(rtt).DialContext

		connector, err := mysql.NewConnector(config)
		if err != nil {
			return nil, err
		}

		db = sql.OpenDB(connector)
	case "pgx", pipelined:
		config, err := pgx.ParseConfig(b.addr)
		if err != nil {
			return nil, err
		}

		config.DialFunc = roundTrip(rtt).DialContext

		connector := stdlib.GetConnector(*config)
		if driver == pipelined {
			connector = pgxinbox.Pipelined(connector)
		}

		db = sql.OpenDB(connector)
	default:
		connector, err := pq.NewConnector(b.addr)
		if err != nil {
			return nil, err
		}

		connector.Dialer(roundTrip(rtt))
		db = sql.OpenDB(connector)
	}

	db.SetMaxOpenConns(poolSize)
	db.SetMaxIdleConns(poolSize)

	return db, nil
}
