package main

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/engines/postgres"
	duty "github.com/watermill-inbox/inbox/internal/ops/upkeep"
	internal "github.com/watermill-inbox/inbox/internal/store"
)

// The shapes of a ledger: one table for events with and without a time in their ids, and daily partitions.
var shapes = words{"timed", "untimed", "partitions"}

const (
	day = 24 * time.Hour
	// span is the age of the oldest event. Events are evenly spread over this time, and were processed when they were
	// created.
	span = 50 * day
	// Only one event in this many has its real key, so that it can be delivered again. Computing keys in SQL would take
	// longer than everything else.
	realEvery = 32
	// unprocessed is the number of events that Stale must find.
	unprocessed = 50
)

// bigLedger is a ledger with many events.
type bigLedger struct {
	*inbox.Inbox

	shape  string
	db     *sql.DB
	store  *internal.DB
	rows   int
	filled int       // number of the last event
	from   time.Time // when the first event was created
	next   int       // next event with a real key that can be delivered again
}

func newBigLedger(ctx context.Context, db *sql.DB, shape string, rows int) (l *bigLedger, err error) {
	l = &bigLedger{shape: shape, db: db, rows: rows, from: time.Now().Add(-span).Truncate(time.Millisecond)}
	name := fmt.Sprintf("upkeep.%s_%d", shape, rows)
	opts := []inbox.Option{inbox.WithTable(name), inbox.WithConsumer(func(*message.Message) string { return "bench" })}
	settings := internal.Settings{Logger: watermill.NopLogger{}}

	if shape == "partitions" {
		opts = append(opts, inbox.WithPartitioning(day))
		settings.Period = day
	}

	if l.Inbox, err = inbox.New(db, inbox.Postgres, opts...); err != nil {
		return nil, err
	}

	tables, err := internal.ParseTables(name)
	if err != nil {
		return nil, err
	}

	l.store = internal.New(db, postgres.Engine{}, tables, settings)

	if err := l.Migrate(ctx); err != nil {
		return nil, err
	}

	if shape == "partitions" {
		var past []internal.Range
		for from := internal.StartOfPeriod(l.from, day); from.Before(time.Now().Add(-day)); from = from.Add(day) {
			past = append(past, tables.RangeOf(from, from.Add(day)))
		}

		if err := (postgres.Engine{}).MakePartitions(ctx, l.store.Within, past); err != nil {
			return nil, err
		}
	}

	return l, l.load(ctx)
}

// load fills the table. To be fast, it builds the indexes afterwards, and creates the table in the same transaction, so
// that PostgreSQL writes no log for it. The result is the same as after as many INSERTs.
func (l *bigLedger) load(ctx context.Context) error {
	start, table := time.Now(), l.store.Tables.Ledger.String()

	conn, err := l.db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()

	tx, err := conn.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // does nothing after the commit

	var indexes string

	err = tx.QueryRowContext(ctx, `SELECT string_agg(replace(pg_get_indexdef(indexrelid), ' ON ONLY ', ' ON '), '; ') FROM pg_index
		WHERE indrelid = $1::regclass AND NOT indisprimary`, table).Scan(&indexes)
	if err != nil {
		return err
	}

	for _, statement := range []string{
		"TRUNCATE " + table,
		"SET LOCAL maintenance_work_mem = '1GB'",
		fmt.Sprintf(`DO $$ DECLARE i record; BEGIN
			FOR i IN SELECT indexrelid::regclass AS name FROM pg_index WHERE indrelid = '%[1]s'::regclass AND NOT indisprimary LOOP
				EXECUTE format('DROP INDEX %%s', i.name);
			END LOOP; END $$`, table),
		fmt.Sprintf(`ALTER TABLE %s DROP CONSTRAINT %q`, table, l.store.Tables.Ledger.Name+"_pkey"),
		l.insert(l.rows, false),
		fmt.Sprintf(`ALTER TABLE %s ADD PRIMARY KEY (key)`, table),
		indexes,
	} {
		if _, err := tx.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("%.60s: %w", statement, err)
		}
	}

	if err := tx.Commit(); err != nil {
		return err
	}

	if _, err := conn.ExecContext(ctx, "VACUUM ANALYZE "+table); err != nil {
		return err
	}

	var bytes int64
	if err := conn.QueryRowContext(ctx, `SELECT sum(pg_total_relation_size(oid)) FROM pg_class WHERE oid = $1::regclass
		OR oid IN (SELECT inhrelid FROM pg_inherits WHERE inhparent = $1::regclass)`, table).Scan(&bytes); err != nil {
		return err
	}

	fmt.Printf("%-10s %9d rows, %d bytes each, filled in %s\n", l.shape, l.rows, bytes/int64(l.rows), time.Since(start).Round(time.Second))

	return nil
}

// refill adds events that are processed now.
func (l *bigLedger) refill(ctx context.Context, rows int) error {
	return execAll(ctx, l.db, l.insert(rows, true), "VACUUM ANALYZE "+l.store.Tables.Ledger.String())
}

// insert returns the statement that adds events. It computes their ids as [bigLedger.id] does.
func (l *bigLedger) insert(rows int, now bool) string {
	age := fmt.Sprintf("%d * (i - %d)::bigint / %d", span.Milliseconds(), l.filled, rows)
	if now {
		age = fmt.Sprint(time.Since(l.from).Milliseconds())
	}

	id, key := `'order ' || i`, `translate(left(h, 1), '01234567', '89abcdef') || substr(h, 2, 31)`
	if l.shape != "untimed" {
		id = `left(t, 8) || '-' || substr(t, 9) || '-7000-8000-' || lpad(to_hex(i), 12, '0')`
		key = `t || left(h, 20)`
	}

	first, last := l.filled+1, l.filled+rows
	l.filled = last

	return fmt.Sprintf(`INSERT INTO %s (key, consumer, source, event_id, event_type, received_at, processed_at)
		SELECT (%s)::uuid, 'bench', '', id, 'OrderPlaced', made, CASE WHEN i %% %d <> 1 THEN made END
		FROM generate_series(%d, %d) AS i,
			LATERAL (SELECT %d + %s AS ms) AS m,
			LATERAL (SELECT lpad(to_hex(ms), 12, '0') AS t, timestamptz 'epoch' + ms * interval '1 ms' AS made) AS at,
			LATERAL (SELECT %s AS id) AS e,
			LATERAL (SELECT CASE WHEN i %% %d = 0 THEN encode(sha256('\x0000000562656e636800000000'::bytea || int4send(length(id))
				|| convert_to(id, 'UTF8')), 'hex') ELSE md5(i::text) END AS h) AS hashed`,
		l.store.Tables.Ledger, key, max(l.rows/unprocessed, 2), first, last, l.from.UnixMilli(), age, id, realEvery)
}

// id returns the id of the n-th event with a real key.
func (l *bigLedger) id(n int) string {
	i := n%(l.rows/realEvery)*realEvery + realEvery
	if l.shape == "untimed" {
		return fmt.Sprint("order ", i)
	}

	t := fmt.Sprintf("%012x", l.from.UnixMilli()+span.Milliseconds()*int64(i)/int64(l.rows))

	return fmt.Sprintf("%s-%s-7000-8000-%012x", t[:8], t[8:], i)
}

// purge removes events that are older than age, without pauses for others.
func (l *bigLedger) purge(ctx context.Context, age time.Duration) (rate float64, err error) {
	start := time.Now()
	rows, err := (&duty.Upkeep{
		DB: l.store, Logger: watermill.NopLogger{}, PurgingShare: 1,
		Purged: func(context.Context, int64) {}, Purging: func(int64, float64) {},
	}).Purge(ctx, age)

	return float64(rows) / time.Since(start).Seconds(), err
}

// newID returns the id of a new event.
func (l *bigLedger) newID() string {
	if l.shape == "untimed" {
		return watermill.NewUUID()
	}

	return uuid.Must(uuid.NewV7()).String()
}
