package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"golang.org/x/sync/errgroup"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/bench/results"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// engine is a database that the services can have.
type engine struct {
	server, driver string
	dialect        inbox.Dialect
	newServer      func(dir string, withStandby bool) servers.Server
	poison         string // fails with the code of an outage
	timeout        string // for connecting, at the end of the DSN
	create, insert string // effects
	fills          bool   // its disk can be full
	partitions     bool   // it has them
}

// open puts pgx behind its connector if INBOX_TEST_PIPELINED is set.
func (e engine) open(dsn string) (*sql.DB, error) {
	if e.driver == "pgx" && os.Getenv("INBOX_TEST_PIPELINED") != "" {
		return pgxinbox.Open(dsn)
	}

	return sql.Open(e.driver, dsn)
}

var engines = map[string]engine{
	"postgres": {
		server: "postgres", driver: "pgx", dialect: inbox.Postgres,
		newServer: func(dir string, withStandby bool) servers.Server {
			settings := []string{"fsync=on", "max_wal_size=1GB"}
			if withStandby {
				settings = append(settings, servers.Synchronous()...)
			}

			return servers.NewPostgres(dir, settings...)
		},
		poison:  "DO $$ BEGIN RAISE EXCEPTION USING ERRCODE = '08001'; END $$",
		timeout: "&connect_timeout=5",
		create: `CREATE TABLE effects (consumer text, event uuid, at timestamptz DEFAULT clock_timestamp());
			CREATE INDEX ON effects (at)`,
		insert: "INSERT INTO effects (consumer, event) VALUES ($1, $2)",
		fills:  true, partitions: true,
	},
	"mysql": { // MariaDB 10.11 on a full disk has corrupted its tables: "Clustered record for sec rec not found"
		server: "mariadb", driver: "mysql", dialect: inbox.MySQL,
		poison:    "SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1290",
		newServer: func(dir string, _ bool) servers.Server { return servers.NewMariaDB(dir, servers.SyncCommits) },
		timeout:   "&timeout=5s",
		create:    "CREATE TABLE effects (consumer varchar(100), event char(36))",
		insert:    "INSERT INTO effects (consumer, event) VALUES (?, ?)",
	},
}

// database is a connection of the observer. It does not pass the wire that fails.
type database struct {
	*sql.DB

	inboxes []*inbox.Inbox
}

func openDatabase(ctx context.Context, e engine, dsn string) (*database, error) {
	pool, err := e.open(dsn)
	if err != nil {
		return nil, err
	}

	db := &database{DB: pool}

	for _, mode := range modes {
		ib, err := openInbox(pool, e, mode)
		if err == nil {
			err = ib.Migrate(ctx)
		}

		if err != nil {
			return nil, errors.Join(err, pool.Close())
		}

		db.inboxes = append(db.inboxes, ib)
	}

	_, err = pool.ExecContext(ctx, e.create)

	return db, err
}

// effects returns the event of each effect of a consumer.
func (db *database) effects(ctx context.Context, consumer string) (events []string, err error) {
	rows, err := db.QueryContext(ctx, "SELECT event FROM effects WHERE consumer = '"+consumer+"'")
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	for rows.Next() {
		var event string
		if err := rows.Scan(&event); err != nil {
			return nil, err
		}

		events = append(events, event)
	}

	return events, rows.Err()
}

// count returns what the inboxes' tables have of each consumer.
func (db *database) count(ctx context.Context) (map[string]tally, error) {
	found := make(map[string]tally)

	for _, ib := range db.inboxes {
		stats, err := ib.Stats(ctx)
		if err != nil {
			return nil, err
		}

		for _, c := range stats.Consumers {
			t := found[c.Consumer]
			t.unfinished, t.dead = c.Received+c.Leased+c.Waiting, c.Dead
			found[c.Consumer] = t
		}
	}

	return found, db.countWaiting(ctx, found)
}

// countWaiting adds the events whose outputs wait. These include published outputs that have not been deleted.
func (db *database) countWaiting(ctx context.Context, tallies map[string]tally) error {
	rows, err := db.QueryContext(ctx, `
		SELECT l.consumer, count(*) FROM inbox_outputs AS o JOIN inbox AS l ON l.key = o.key
		WHERE o.waits_since IS NOT NULL GROUP BY l.consumer
		UNION ALL
		SELECT l.consumer, count(*) FROM stored_outputs AS o JOIN stored AS l ON l.key = o.key
		WHERE o.waits_since IS NOT NULL GROUP BY l.consumer`)
	if err != nil {
		return err
	}
	defer rows.Close()

	for rows.Next() {
		var (
			consumer string
			waiting  int64
		)

		if err := rows.Scan(&consumer, &waiting); err != nil {
			return err
		}

		t := tallies[consumer]
		t.waiting = waiting
		tallies[consumer] = t
	}

	return rows.Err()
}

// addPast fills the partitioned ledger, as if events had come at this rate for the whole retention. Every five minutes, a
// partition with the events of as long becomes old enough to be dropped.
func (db *database) addPast(ctx context.Context, rate int) error {
	const every = 5 * time.Minute

	start := time.Now().Truncate(period).Add(-2 * period)

	for leaves := every; leaves <= period; leaves += every {
		from := start.Add(-period)

		_, err := db.ExecContext(ctx, fmt.Sprintf(`CREATE TABLE inbox_p_%[1]s PARTITION OF inbox FOR VALUES FROM ('%012[2]x%020[4]d') TO ('%012[3]x%020[4]d');
			INSERT INTO inbox (key, consumer, source, event_id, event_type, received_at, processed_at)
			SELECT ('%012[2]x' || left(md5(n::text), 20))::uuid, 'before same-transaction', 'orders', md5(n::text)::uuid, '', at, at
			FROM generate_series(1, %[5]d) AS n, (SELECT now() - interval '%[6]d s' AS at) AS t`,
			from.UTC().Format("2006010215"), from.UnixMilli(), start.UnixMilli(), 0, rate*int(every.Seconds()), int((period-leaves).Seconds())))
		if err != nil {
			return fmt.Errorf("adding the past: %w", err)
		}

		start = from
	}

	return nil
}

// keepSnapshots has reports that overlap, so that there is always an old snapshot, as analysts and backups have.
func (db *database) keepSnapshots(ctx context.Context) error {
	const (
		reports = 2
		long    = time.Minute
	)

	var group errgroup.Group

	for n := range reports {
		group.Go(func() error {
			for pause(ctx, long*time.Duration(n)/reports); ctx.Err() == nil; {
				if err := db.keepSnapshot(ctx, long); err != nil && ctx.Err() == nil {
					return fmt.Errorf("keeping a snapshot: %w", err)
				}
			}

			return nil
		})
	}

	return group.Wait()
}

func (db *database) keepSnapshot(ctx context.Context, d time.Duration) error {
	tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead, ReadOnly: true})
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // it has only read

	_, err = tx.ExecContext(ctx, "SELECT count(*), pg_sleep($1) FROM effects", d.Seconds())

	return err
}

const tables = `SELECT c.oid FROM pg_class AS c WHERE c.relkind = 'r' AND c.relnamespace = 'public'::regnamespace AND c.relname ~ '^(inbox|stored)'`

// look fills in what the database knows.
func (db *database) look(ctx context.Context, s *results.Sample, since time.Duration) (wal int64, err error) {
	err = db.QueryRowContext(ctx, `SELECT count(*), COALESCE(percentile_cont(0.5) WITHIN GROUP (ORDER BY ms), 0), COALESCE(percentile_cont(0.99) WITHIN GROUP (ORDER BY ms), 0)
		FROM (SELECT extract(epoch FROM at) * 1000 - ('x' || left(replace(event::text, '-', ''), 12))::bit(48)::bigint AS ms
			FROM effects WHERE at > clock_timestamp() - $1::bigint * interval '1 ms') AS e`, since.Milliseconds()).Scan(&s.Effects, &s.Median, &s.Slow)
	if err != nil {
		return 0, err
	}

	err = db.QueryRowContext(ctx, `SELECT (SELECT count(*) FROM inbox_payloads) + (SELECT count(*) FROM stored_payloads),
			COALESCE(sum(t.n_dead_tup), 0), sum(pg_table_size(t.relid)) / 1e6, sum(pg_indexes_size(t.relid)) / 1e6,
			(pg_current_wal_insert_lsn() - '0/0')::bigint
		FROM pg_stat_user_tables AS t WHERE t.relid IN (`+tables+`)`).
		Scan(&s.Backlog, &s.DeadRows, &s.TableMB, &s.IndexMB, &wal)

	return wal, err
}
