package pgx_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/pgxinbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

type tenantKey struct{}

func as(ctx context.Context, tenant string) context.Context {
	return context.WithValue(ctx, tenantKey{}, tenant)
}

func tenantOf(ctx context.Context) string {
	tenant, _ := ctx.Value(tenantKey{}).(string)

	return tenant
}

// The tenants are roles that every server has. They have no privileges on the inbox's tables.
var tenants = []string{"pg_monitor", "pg_read_all_stats", "pg_read_all_settings"}

const whoAmI = `SELECT concat_ws('/', coalesce(current_setting('app.tenant', true), ''), current_user, current_setting('search_path'))`

type prepareHook = func(context.Context, *pgx.Conn) (bool, error)

// sets returns a hook that sets the tenant or, if the context has none, the fallback.
func sets(setting, fallback string) prepareHook {
	return func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		_, err := conn.Exec(ctx, "SELECT set_config($1, $2, false)", setting, cmp.Or(tenantOf(ctx), fallback))

		return err == nil, err
	}
}

func onlyForTenants(hook prepareHook) prepareHook {
	return func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		if tenantOf(ctx) == "" {
			return true, nil
		}

		return hook(ctx, conn)
	}
}

func sends(statement string) func(*pgx.Conn) bool {
	return func(conn *pgx.Conn) bool {
		_, err := conn.Exec(context.Background(), statement)

		return err == nil
	}
}

func ignoringContext(hook func(*pgx.Conn) bool) prepareHook {
	return func(_ context.Context, conn *pgx.Conn) (bool, error) { return hook(conn), nil }
}

func isIdle(conn *pgx.Conn) bool { return conn.PgConn().TxStatus() == 'I' }

var setTenant = sets("app.tenant", "")

func setTenantIfChanged(ctx context.Context, conn *pgx.Conn) (bool, error) {
	notes := conn.PgConn().CustomData()
	if notes["tenant"] == tenantOf(ctx) {
		return true, nil
	}

	notes["tenant"] = tenantOf(ctx)

	return setTenant(ctx, conn)
}

type hookCase struct {
	prepare   prepareHook
	release   func(*pgx.Conn) bool
	isOlder   bool // prepare is the pool's BeforeAcquire
	isNew2    bool // the pool comes from pgxpool.New2
	isSkipped bool
}

var hookCases = map[string]hookCase{
	"none":                        {},
	"a setting":                   {prepare: setTenant},
	"a setting in BeforeAcquire":  {prepare: setTenant, isOlder: true},
	"a setting that it remembers": {prepare: setTenantIfChanged},
	"SET ROLE":                    {prepare: sets("role", "none")},
	"search_path":                 {prepare: sets("search_path", "public")},
	"a ping":                      {prepare: func(ctx context.Context, conn *pgx.Conn) (bool, error) { return conn.Ping(ctx) == nil, nil }},
	"RESET ALL in AfterRelease":   {prepare: onlyForTenants(setTenant), release: sends("RESET ALL")},
	"RESET ROLE in AfterRelease":  {prepare: onlyForTenants(sets("role", "")), release: sends("RESET ROLE")},
	"an idle check":               {prepare: ignoringContext(isIdle)},
	"DISCARD ALL":                 {prepare: ignoringContext(sends("DISCARD ALL"))},
	"a transaction of its own":    {prepare: ignoringContext(sends("BEGIN; COMMIT"))},
	"an idle check for tenants":   {prepare: onlyForTenants(ignoringContext(isIdle)), isSkipped: true},
	"DISCARD ALL for tenants":     {prepare: onlyForTenants(ignoringContext(sends("DISCARD ALL"))), isSkipped: true},
	"a transaction for tenants":   {prepare: onlyForTenants(ignoringContext(sends("BEGIN; COMMIT"))), isSkipped: true},

	"New2 without a hook":               {isNew2: true},
	"New2 with a setting":               {isNew2: true, prepare: setTenant},
	"New2 with RESET ROLE":              {isNew2: true, prepare: onlyForTenants(sets("role", "")), release: sends("RESET ROLE")},
	"New2 with an idle check":           {isNew2: true, prepare: ignoringContext(isIdle)},
	"New2 with DISCARD ALL for tenants": {isNew2: true, prepare: onlyForTenants(ignoringContext(sends("DISCARD ALL"))), isSkipped: true},

	// The remedies of the warning skipped-pool-hook.
	"an idle check in AfterRelease": {prepare: setTenant, release: isIdle},
	"DISCARD ALL in AfterRelease":   {prepare: setTenant, release: sends("DISCARD ALL")},
}

func (c hookCase) start(t *testing.T, opts ...inbox.Option) (*service, *pgxinbox.Pool) {
	t.Helper()

	if c.isNew2 {
		return startOnNew2(t, pgxpool.Options{PrepareConn: c.prepare, AfterRelease: c.release}, opts...)
	}

	s := newConfiguredService(t, func(config *pgxpool.Config) {
		config.MaxConns = 2
		config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe // DISCARD ALL drops prepared statements
		config.PrepareConn, config.AfterRelease = c.prepare, c.release

		if c.isOlder {
			config.PrepareConn = nil
			config.BeforeAcquire = func(ctx context.Context, conn *pgx.Conn) bool { //nolint:staticcheck // still in use
				usable, err := c.prepare(ctx, conn)

				return usable && err == nil
			}
		}
	}, opts...)

	return s, pgxinbox.NewPool(s.Inbox, s.pool)
}

type anyPool interface {
	Begin(ctx context.Context) (pgx.Tx, error)
	QueryRow(ctx context.Context, query string, args ...any) pgx.Row
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
}

// identities returns as whom each statement of a repository runs. The repository changes between two tenants and none.
func identities(ctx context.Context, pool anyPool, n int) string {
	var seen []string

	note := func(row pgx.Row) {
		var who string

		err := row.Scan(&who)
		seen = append(seen, fmt.Sprint(who, err))
	}

	own, other := as(ctx, tenants[n%len(tenants)]), as(ctx, tenants[(n+1)%len(tenants)])
	note(pool.QueryRow(own, whoAmI))
	note(pool.QueryRow(ctx, whoAmI))

	for _, overlaps := range []bool{false, true} {
		err := pgx.BeginFunc(other, pool, func(tx pgx.Tx) error {
			note(tx.QueryRow(own, whoAmI)) // the context of Begin counts

			if !overlaps {
				return errDeclined
			}

			note(pool.QueryRow(own, whoAmI))
			note(tx.QueryRow(own, whoAmI))

			return nil
		})
		seen = append(seen, fmt.Sprint(err))
	}

	batch := new(pgx.Batch)
	batch.Queue(whoAmI)
	results := pool.SendBatch(own, batch)
	note(results.QueryRow())

	return fmt.Sprint(strings.Join(seen, "; "), results.Close())
}

var errDeclined = errors.New("declined")

func TestOnlyAHookThatCannotRunIsRefused(t *testing.T) {
	t.Parallel()

	for name, c := range hookCases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s, pool := c.start(t)

			err := s.Handle("order", func(ctx context.Context) error {
				identities(ctx, pool, 1) // ignores its errors

				return nil
			})

			if c.isSkipped {
				require.ErrorNames(t, err, "could run as another tenant", "to AfterRelease")
				s.requireRecorded(t, 1)
				require.Equal(t, "that record is a letter", testdb.Dead(t, s.Inbox)[0].Refused, true)
			} else {
				require.OK(t, err)
			}
		})
	}
}

// https://github.com/jackc/pgx/issues/288
func TestAHandlersStatementsGetThePoolsHooks(t *testing.T) {
	t.Parallel()

	const events = 12

	for name, c := range hookCases {
		for _, batchSize := range []int{1, events} {
			t.Run(fmt.Sprintf("%s/batches of %d", name, batchSize), func(t *testing.T) {
				t.Parallel()

				s, pool := c.start(t, inbox.WithBatching(batchSize), inbox.WithoutWarnings("skipped-pool-hook"))

				var onPool []string
				for n := range tenants {
					onPool = append(onPool, identities(t.Context(), s.pool, n))
				}

				require.OK(t, running.Concurrently(events, func(n int) error {
					_, err := s.Inbox.Middleware(func(msg *message.Message) ([]*message.Message, error) {
						if got, want := identities(msg.Context(), pool, n), onPool[n%len(tenants)]; got != want {
							return nil, fmt.Errorf("got %s, want %s", got, want)
						}

						if n%4 == 3 {
							return nil, errDeclined
						}

						return []*message.Message{message.NewMessage("receipt "+msg.UUID, nil)}, nil // the inbox stores it
					})(message.NewMessage(fmt.Sprint("order-", n), nil))
					if errors.Is(err, errDeclined) {
						return nil
					}

					return err
				}))
				s.requireRecorded(t, events-events/4)

				for n, want := range onPool {
					require.Equal(t, "the next request", identities(t.Context(), pool, n), want)
				}
			})
		}
	}
}

func queryAsTenant(pool anyPool) func(context.Context) error {
	return func(ctx context.Context) error { return pool.QueryRow(as(ctx, tenants[0]), whoAmI).Scan(new(string)) }
}

func TestAHookThatRefuses(t *testing.T) {
	t.Parallel()

	var refusals, failures atomic.Int64

	s, pool := hookCase{prepare: onlyForTenants(func(context.Context, *pgx.Conn) (bool, error) {
		if failures.Add(-1) >= 0 {
			return true, errDeclined
		}

		return refusals.Add(-1) < 0, nil
	})}.start(t)

	failures.Store(1)
	require.ErrorIs(t, s.Handle("during the trial", queryAsTenant(pool)), errDeclined)
	require.OK(t, s.Handle("accepted", queryAsTenant(pool)))

	failures.Store(1)
	require.ErrorIs(t, s.Handle("an error", queryAsTenant(pool)), errDeclined)

	refusals.Store(2)
	require.OK(t, s.Handle("on another connection", queryAsTenant(pool)))

	refusals.Store(100)
	require.ErrorNames(t, s.Handle("every connection", queryAsTenant(pool)), "hook", "refused")
	s.requireRecorded(t, 2)
}

func TestTheOutboxRunsAsTheInboxsRole(t *testing.T) {
	t.Parallel()

	for _, hook := range []string{"SET ROLE", "search_path"} {
		testOutbox(t, hookCases[hook])
	}
}

func testOutbox(t *testing.T, c hookCase) {
	var got, want string

	s, pool := c.start(t, inbox.WithOutbox(func(tx *sql.Tx) (message.Publisher, error) {
		return running.NewPubSub(t), tx.QueryRow(whoAmI).Scan(&got)
	}))

	router, orders := running.NewRouter(t), running.NewBroker()
	router.AddMiddleware(s.Inbox.Middleware)
	router.AddHandler("billing", "orders", orders, "receipts", running.NewPubSub(t), func(msg *message.Message) ([]*message.Message, error) {
		return []*message.Message{message.NewMessage("receipt", nil)}, queryAsTenant(pool)(msg.Context())
	})
	running.Run(t, router)

	orders.DeliverIDs(t, "order-1")
	require.OK(t, pool.QueryRow(t.Context(), whoAmI).Scan(&want))
	require.Equal(t, "the outbox's session", got, want)
}

func TestATenantDoesNotStayInTheInboxsOwnPool(t *testing.T) {
	t.Parallel()

	s, _ := hookCases["a setting"].start(t)
	s.SetMaxOpenConns(1)

	before, separate := s.Lines(t, whoAmI), fixture.New(t, s.DB, fixture.Consumer("billing"))

	require.OK(t, separate.Handle("order-1", queryAsTenant(pgxinbox.NewPool(separate.Inbox, s.pool))))
	require.Equal(t, "the next request", s.Lines(t, whoAmI), before)
}

func TestAHookLeavesTheHandlersOwnSettings(t *testing.T) {
	t.Parallel()

	const set, show = "SELECT set_config('app.tenant', 'own', true)", "SHOW app.tenant"

	var got string

	s, pool := hookCases["a setting"].start(t)
	require.OK(t, s.Handle("no tenant in the context", func(ctx context.Context) error {
		return cmp.Or(pool.QueryRow(ctx, set).Scan(nil), pool.QueryRow(ctx, show).Scan(&got))
	}))
	require.Equal(t, "the handler's tenant", got, "own")

	s, pool = hookCase{prepare: sets("app.user", ""), release: sends("RESET ALL")}.start(t)
	require.OK(t, s.Handle("a read beside a transaction", func(ctx context.Context) error {
		return pgx.BeginFunc(as(ctx, tenants[0]), pool, func(tx pgx.Tx) error {
			return cmp.Or(tx.QueryRow(ctx, set).Scan(nil), queryAsTenant(pool)(ctx), tx.QueryRow(ctx, show).Scan(&got))
		})
	}))
	require.Equal(t, "the transaction's tenant", got, "own")
}

func TestARequestGetsItsTenantAfterARollbackHasUndoneAHook(t *testing.T) {
	t.Parallel()

	s, pool := hookCases["a setting that it remembers"].start(t)

	require.OK(t, s.Handle("order-1", func(ctx context.Context) error {
		tx, err := pool.Begin(as(ctx, tenants[1]))
		if err != nil {
			return err
		}

		return errors.Join(queryAsTenant(pool)(ctx), tx.Rollback(ctx))
	}))

	var got string

	require.OK(t, pool.QueryRow(as(t.Context(), tenants[0]), "SHOW app.tenant").Scan(&got))
	require.Equal(t, "tenant", got, tenants[0])
}

type spanKey struct{}

// See docs/tenants.md.
func TestAHookThatAlsoReadsASpanNeedsTheTenantInTheContext(t *testing.T) {
	t.Parallel()

	s, pool := hookCase{prepare: func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		_ = ctx.Value(spanKey{})

		return setTenant(ctx, conn)
	}}.start(t)

	for inContext, want := range map[string]string{"": "", "acme": "acme"} {
		var got string

		require.OK(t, s.Handle("with "+inContext, func(ctx context.Context) error {
			ctx = as(context.WithValue(ctx, spanKey{}, "span"), inContext)

			tx, _ := pgxinbox.TxFromContext(ctx)
			if _, err := tx.Exec(ctx, "SELECT set_config('app.tenant', 'acme', true)"); err != nil {
				return err
			}

			return pool.QueryRow(ctx, "SELECT current_setting('app.tenant')").Scan(&got)
		}))
		require.Equal(t, "the tenant of the pool's statement", got, want)
	}
}

// See docs/tenants.md.
func TestAHookThatRejectsATenantNeedsThatTenantAfterTheInbox(t *testing.T) {
	t.Parallel()

	s, pool := hookCase{prepare: func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		if tenantOf(ctx) == "suspended" {
			return true, errDeclined
		}

		return setTenant(ctx, conn)
	}}.start(t)

	handleAs := func(tenant string) error {
		return s.Handle(tenant, func(ctx context.Context) error { return pool.QueryRow(as(ctx, tenant), whoAmI).Scan(new(string)) })
	}

	require.OK(t, handleAs("acme"))
	require.ErrorIs(t, handleAs("suspended"), errDeclined)
	require.OK(t, handleAs("globex"))
	require.Equal(t, "outages", s.Log.Count("database-outage"), 0)

	early, cancel := context.WithCancel(as(t.Context(), "suspended"))
	held := running.Go(func() error {
		return fixture.Handle(s.Inbox, message.NewMessageWithContext(early, "early", nil), func(context.Context) error { return nil })
	})

	require.Eventually(t, "an early tenant looks like an outage", func() bool { return s.Log.Count("database-outage") > 0 })
	cancel()
	require.ErrorIs(t, require.Await(t, "the early tenant's event", held), context.Canceled)
}
