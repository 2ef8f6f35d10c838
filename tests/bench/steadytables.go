package main

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	duty "github.com/watermill-inbox/inbox/internal/ops/upkeep"
	internal "github.com/watermill-inbox/inbox/internal/store"
)

const (
	orderedIDs = "ULID"
	randomIDs  = "UUID"

	// recordSpacing is the time between the records of a filled table. It is long, so that a purge deletes the same
	// records even if it starts late.
	recordSpacing = 10 * time.Second
)

// fullTable is a table of the group steady, in its own schema.
type fullTable struct {
	engine        steadyEngine
	ids           string
	rows          int
	isHandWritten bool

	cutoff time.Time // between the last purged record and the next record
	bytes  int       // with indexes, after filling
}

func (t *fullTable) schema() string {
	if t.isHandWritten {
		return "hand_" + strings.ToLower(t.ids)
	}

	return "library_" + strings.ToLower(t.ids)
}

func (t *fullTable) table() string { return t.schema() + ".inbox" }

// named puts the names of the table and its schema into a statement.
func (t *fullTable) named(statement string) string {
	return strings.NewReplacer("{table}", t.table(), "{schema}", t.schema()).Replace(statement)
}

func (t *fullTable) newID() string {
	if t.ids == randomIDs {
		return watermill.NewUUID()
	}

	return watermill.NewULID()
}

// expire returns a cutoff that is this many records later than the previous cutoff.
func (t *fullTable) expire(records int) time.Time {
	t.cutoff = t.cutoff.Add(time.Duration(records) * recordSpacing)

	return t.cutoff
}

// fill inserts the records in the order of their arrival. Building the indexes afterwards would be faster, but would
// pack random keys more densely than in a real table.
func (t *fullTable) fill(ctx context.Context, addr string) error {
	db, err := t.engine.open(addr)
	if err != nil {
		return err
	}
	defer db.Close()

	if err := t.create(ctx, db); err != nil {
		return err
	}

	start := time.Now().UTC().Add(-time.Duration(t.rows) * recordSpacing).Truncate(time.Second)
	t.cutoff = start.Add(time.Second)

	if err := execAll(ctx, db, t.named(t.insert(start)), t.named(t.engine.analyze)); err != nil {
		return err
	}

	if err := db.QueryRowContext(ctx, t.named(t.engine.size)).Scan(&t.bytes); err != nil {
		return err
	}

	fmt.Printf("%s, %s: %.1f times the buffer pool\n", t.engine.name, t.schema(), float64(t.bytes)/(steadyPoolMB<<20))

	return nil
}

func (t *fullTable) create(ctx context.Context, db *sql.DB) error {
	if err := execAll(ctx, db, `CREATE SCHEMA `+t.schema()); err != nil {
		return err
	}

	if t.isHandWritten {
		return execAll(ctx, db, t.named(t.engine.handTable), t.named(`CREATE INDEX processed ON {table} (processed_at)`))
	}

	ib, err := newInbox(db, inbox.WithTable(t.table()))
	if err != nil {
		return err
	}

	return ib.Migrate(ctx)
}

// insert returns the statement that fills the table. Its ids and keys have the length and the order of real values.
func (t *fullTable) insert(start time.Time) string {
	id, key := `concat('00', stamp, left(hash, 12))`, `concat(stamp, left(hash, 20))`
	if t.ids == randomIDs {
		id, key = `concat(hash, '----')`, `concat(substr('89abcdef', 1 + seq % 8, 1), left(hash, 31))`
	}

	series := fmt.Sprintf(t.engine.series, start.UnixMilli(), recordSpacing.Milliseconds(), t.rows)
	if t.isHandWritten {
		return fmt.Sprintf(`INSERT INTO {table} SELECT 'billing', %s, made FROM (%s) AS s`, id, series)
	}

	return fmt.Sprintf(`INSERT INTO {table} ("key", consumer, source, event_id, event_type, fingerprint, received_at, processed_at)
		SELECT %s, 'billing', 'orders', %s, 'OrderPlaced', seq, made, made FROM (%s) AS s`, fmt.Sprintf(t.engine.key, key), id, series)
}

// steadyInbox is an inbox around an empty handler. Its purge does not pause.
type steadyInbox struct {
	handle message.HandlerFunc
	purge  func(ctx context.Context, cutoff time.Time) (int64, error)
}

func (t *fullTable) inboxOn(db *sql.DB) (steadyInbox, error) {
	if t.isHandWritten {
		return t.handWrittenOn(db), nil
	}

	ib, err := newInbox(db, inbox.WithTable(t.table()))
	if err != nil {
		return steadyInbox{}, err
	}

	tables, err := internal.ParseTables(t.table())
	if err != nil {
		return steadyInbox{}, err
	}

	purger := &duty.Upkeep{
		DB:     internal.New(db, t.engine.statements, tables, internal.Settings{Logger: watermill.NopLogger{}}),
		Logger: watermill.NopLogger{}, PurgingShare: 1,
		Purged: func(context.Context, int64) {}, Purging: func(int64, float64) {},
	}

	return steadyInbox{
		handle: ib.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, nil }),
		purge: func(ctx context.Context, cutoff time.Time) (int64, error) {
			return purger.Purge(ctx, time.Since(cutoff))
		},
	}, nil
}

func (t *fullTable) handWrittenOn(db *sql.DB) steadyInbox {
	insert := t.named(t.engine.handClaim)
	claim := inTx(db, func(ctx context.Context, tx dbtx, id string) error {
		_, err := tx.ExecContext(ctx, insert, consumer, id)

		return err
	})

	return steadyInbox{
		handle: func(msg *message.Message) ([]*message.Message, error) { return nil, claim(msg.Context(), msg.UUID) },
		purge: func(ctx context.Context, cutoff time.Time) (int64, error) {
			result, err := db.ExecContext(ctx, t.named(t.engine.handPurge), cutoff)
			if err != nil {
				return 0, err
			}

			return result.RowsAffected()
		},
	}
}
