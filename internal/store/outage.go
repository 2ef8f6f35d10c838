package store

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/sony/gobreaker"
)

// IsBlameless reports that a handler failed because of its surroundings, so that the attempt does not count: the database
// was away, locked or too busy, or a circuit breaker refused a call. Watermill's own breaker is gobreaker's.
func (o *Outages) IsBlameless(err error) bool {
	for _, refusal := range []error{gobreaker.ErrOpenState, gobreaker.ErrTooManyRequests, errNoTransaction, errHeld, errReadOnly} {
		if errors.Is(err, refusal) {
			return true
		}
	}

	meaning := o.db.Engine.ClassifyError(err)
	handlersFault := errors.As(err, new(*Failure)) // the handler has broken its connection, or changed its role

	return meaning == Conflict || meaning == Locked || !handlersFault && (meaning == Outage || errors.Is(err, errForbidden))
}

// Outages lets everybody who needs the database wait while it is away. One of them looks whether it is back, with growing
// pauses, and the others wait for that one.
//
// Messages are held like this and not nacked: a broker would deliver them again at once, log each time, and drop them
// after a number of deliveries.
type Outages struct {
	db     *DB
	logger watermill.LoggerAdapter
	fields watermill.LogFields

	doubted atomic.Bool  // somebody has to look before the next transaction begins
	away    atomic.Bool  // the last look did not find it
	ended   atomic.Int64 // when the database last came back, in milliseconds since 1970; 0: it was never away

	looking chan struct{} // has a token while somebody looks, who may use what follows
	seen    time.Time     // the database was there
	since   time.Time     // when it went away; zero: it is there
	back    time.Time     // the same as ended, but exact
	logged  time.Time
	pause   time.Duration
}

const (
	firstLookPause = 100 * time.Millisecond
	maxLookPause   = 3 * time.Second
	lookTimeout    = 10 * time.Second // enough for a server that has to wake up first
	logEvery       = time.Minute

	// LongestHold ends the waiting of a message. RabbitMQ closes the channel of a consumer that keeps one for longer than
	// its consumer_timeout, 30 minutes by default, and takes all messages of the channel back.
	LongestHold = 25 * time.Minute
)

func newOutage(db *DB, logger watermill.LoggerAdapter, t Table) *Outages {
	return &Outages{
		db: db, logger: logger, fields: watermill.LogFields{"table": t.String()},
		looking: make(chan struct{}, 1), pause: firstLookPause,
	}
}

// wait returns when the database was seen after a failure, and when it last came back.
func (o *Outages) wait(ctx context.Context, failed time.Time) (back time.Time, err error) {
	select {
	case o.looking <- struct{}{}:
		defer func() { <-o.looking }()
	case <-ctx.Done():
	}

	for ctx.Err() == nil && o.seen.Before(failed) {
		start := time.Now()

		if err := o.look(ctx); err == nil {
			o.markSeen(start)
		} else if ctx.Err() == nil {
			o.markAway(err)
			Sleep(ctx, o.pause)
			o.pause = min(2*o.pause, maxLookPause)
		}
	}

	if ctx.Err() != nil {
		err := fmt.Errorf("inbox: waiting for the database: %w", context.Cause(ctx))
		if o.away.Load() { // otherwise what has ended may be the time that the handler has given itself
			err = fmt.Errorf("%w: %w", errNoTransaction, err)
		}

		return back, err
	}

	return o.back, nil
}

func (o *Outages) markSeen(at time.Time) {
	if !o.since.IsZero() {
		o.back = time.Now()
		o.ended.Store(o.back.UnixMilli())
		o.logger.Info("Inbox reaches its database again, and goes on", o.fields.Add(watermill.LogFields{
			"away": o.back.Sub(o.since).Round(time.Millisecond).String(),
		}))
		o.logged = time.Time{}
	}

	o.seen, o.since, o.pause = at, time.Time{}, firstLookPause
	o.doubted.Store(false)
	o.away.Store(false)
}

// SinceOutage returns how long ago the last outage has ended for all processes, which notice that at different times. If there was
// none, it is many years.
func (o *Outages) SinceOutage() time.Duration {
	return time.Since(time.UnixMilli(o.ended.Load())) - lookTimeout - maxLookPause
}

func (o *Outages) markAway(err error) {
	if o.since.IsZero() {
		o.since, o.logged = time.Now(), time.Time{}
	}

	o.doubted.Store(true)
	o.away.Store(true)

	if o.mayLog() {
		o.logger.Error("Inbox does not reach its database, and holds all messages until it is back; check the database and the connection string", err, o.fields)
	}
}

func (o *Outages) logRefusal(err error) {
	select {
	case o.looking <- struct{}{}:
		defer func() { <-o.looking }()
	default: // the next refusal is logged
		return
	}

	if o.mayLog() {
		o.logger.Error("Inbox is refused by its database, and holds messages until that ends; check its disk, its limits and the privileges of the role", err, o.fields)
	}
}

// mayLog reports whether to log, once a minute.
func (o *Outages) mayLog() bool {
	due := time.Since(o.logged) >= logEvery
	if due {
		o.logged = time.Now()
	}

	return due
}

// Failure is the error of a transaction in which a function of the user ran. So the function may have caused it.
type Failure struct {
	Err  error
	Lost bool // the connection broke
}

func (f *Failure) Error() string { return f.Err.Error() }

func (f *Failure) Unwrap() error { return f.Err }

// maxReruns is how often a function of the user is called again because the database went away while it ran. More would
// let a function that crashes the server do so for ever.
const maxReruns = 3

var errHeld = fmt.Errorf("the database has been away, or has refused the work, for up to %s", LongestHold)

// Hold does work that needs the database. While the database is away it waits, and then does the work again, until ctx
// ends or LongestHold is over. Other errors are returned at once. A [Failure] is unwrapped, unless the database is there and only the
// connection broke.
func (o *Outages) Hold(ctx context.Context, work func() error) error {
	h := hold{db: o.db, until: time.Now().Add(LongestHold), pause: RetryPause}

	for {
		if o.doubted.Load() {
			if _, err := h.wait(ctx, time.Now()); err != nil {
				return err
			}
		}

		began := time.Now()

		err := work()
		if err == nil {
			return nil
		}

		again, err := h.again(ctx, began, err)
		if !again {
			return err
		}
	}
}

// hold is one running Hold.
type hold struct {
	db     *DB
	until  time.Time
	reruns int           // of functions of the user
	pause  time.Duration // while the server answers and refuses the work
}

func (h *hold) wait(ctx context.Context, failed time.Time) (back time.Time, err error) {
	ctx, cancel := context.WithDeadlineCause(ctx, h.until, errHeld)
	defer cancel()

	return h.db.Outages.wait(ctx, failed)
}

// again decides whether to do the work again after an error, and when. Otherwise it returns the error to return.
func (h *hold) again(ctx context.Context, began time.Time, err error) (bool, error) {
	var (
		failed = time.Now()
		f      *Failure
	)

	if errors.As(err, &f) {
		err = f.Err

		switch {
		case errors.Is(err, context.DeadlineExceeded): // the server may have fallen silent
			h.db.Outages.doubted.Store(true)

			return false, err
		case f.Lost && h.reruns == maxReruns:
			return false, f
		case errors.Is(err, errForbidden) && h.db.Schema.Ready(ctx) == nil: // it has changed its role, since that of the inbox may do it
			return false, f
		}
	}

	refused := h.db.Engine.ClassifyError(err) == Outage || errors.Is(err, errForbidden)
	away := refused || f != nil && f.Lost || f == nil && h.db.Outages.isAway(err) // other errors may be the function's own

	if !away {
		return false, err
	}

	switch back, waiting := h.wait(ctx, failed); {
	case waiting != nil:
		return false, errors.Join(waiting, err)
	case back.After(began), refused && f != nil && f.Lost: // it was away while the work was done, or has ended the connection
		if f != nil {
			h.reruns++
		}

		h.pause = RetryPause

		return true, nil
	case f != nil && f.Lost:
		return false, f
	}

	// The server answers and still refuses the work or a statement of the function, for example because its disk is full.
	if h.pause == maxLookPause {
		h.db.Outages.logRefusal(err)
	}

	Sleep(ctx, h.pause)
	h.pause = min(2*h.pause, maxLookPause)

	if time.Now().After(h.until) {
		return false, fmt.Errorf("%w: %w", errHeld, err)
	}

	return ctx.Err() == nil, err
}

// errPoolClosed is the error of a closed [sql.DB], which database/sql does not export.
var errPoolClosed = func() error {
	db := sql.OpenDB(noConnector{})
	_ = db.Close()

	return db.PingContext(context.Background())
}()

type noConnector struct{ driver.Connector }

// ErrLostConnection is why a transaction failed in which no function of the user ran, whatever the driver says.
var ErrLostConnection = errors.New("the connection broke")

var errReadOnly = errors.New("the database is read-only, as a standby is")

// isAway reports whether an error may mean that the database is away.
func (o *Outages) isAway(err error) bool {
	if err == nil || errors.Is(err, errPoolClosed) {
		return false
	}

	for _, sign := range []error{errNoTransaction, ErrLostConnection, errReadOnly, driver.ErrBadConn, sql.ErrConnDone, io.EOF, io.ErrUnexpectedEOF, context.DeadlineExceeded} {
		if errors.Is(err, sign) {
			return true
		}
	}

	var network net.Error

	return errors.As(err, &network) || o.db.Engine.ClassifyError(err) == Outage
}

// look returns why the database is away, or nil if a transaction can write. It gives up idle connections that cannot, and
// waits for no locks.
func (o *Outages) look(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()

	for tries := o.db.Pool.Stats().Idle; ; tries-- {
		err := o.db.inTx(ctx, Limits{}, func(tx *Tx) error {
			writes, err := o.db.Engine.CanWrite(ctx, tx)
			if err == nil && !writes {
				err = errReadOnly
			}

			return err
		})

		switch _, all := o.db.poolInUse(); {
		case !o.isAway(err):
			return nil
		case all && ctx.Err() != nil: // it was never asked
			return nil
		case tries <= 0 || ctx.Err() != nil:
			return err
		}
	}
}
