// Package roles_test tests that docs/security.md gives a service the rights on PostgreSQL that it needs, and no others.
package roles_test

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/base/timing"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMain(m *testing.M) { leaks.Verify(m) }

func doNothing(context.Context) error { return nil }

func TestAServiceWithTheRightsFromTheDocumentation(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "can handle events, and only the upkeep can forget them", func(t *testing.T, owner *testdb.DB) {
		scripts := scriptsIn(t, securityPage)
		service, grant := newRole(t, owner, scripts[0])
		ib := service.New(t) // has nothing to migrate
		require.OK(t, ib.Ready(t.Context()))
		consume(t, service, ib)
		owner.RequireOnce(t, "charge", "mail")

		require.OK(t, ib.Pause(t.Context(), "billing"))
		require.OK(t, ib.Resume(t.Context(), "billing"))

		for _, statement := range []string{
			"DROP TABLE inbox", "TRUNCATE inbox", "DELETE FROM inbox", "UPDATE inbox SET key = key", "ALTER TABLE inbox DISABLE ROW LEVEL SECURITY", "CREATE TABLE more ()",
			"SELECT FROM effects", "UPDATE inbox_migrations SET version = 0", "UPDATE inbox_upkeep SET owner = NULL", "SELECT FROM pg_authid",
		} {
			_, err := service.ExecContext(t.Context(), statement)
			if err == nil || !strings.Contains(err.Error(), "permission denied") && !strings.Contains(err.Error(), "must be owner") {
				t.Errorf("%s: got %v, want no permission", statement, err)
			}
		}

		_, err := ib.Purge(t.Context(), 0)
		require.ErrorNames(t, err, "permission denied")
		grant(scripts[1])

		purged, err := ib.Purge(t.Context(), 0)
		require.OK(t, err)
		require.Equal(t, "purged", purged, 2)
	})
}

func TestSomebodyWhoOnlyLooks(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "sees what is in the partitions", func(t *testing.T, owner *testdb.DB) {
		ib := owner.New(t, inbox.WithPartitioning(24*time.Hour), fixture.Consumer("billing"))
		unfinished := uuid.Must(uuid.NewV7()).String()

		for _, id := range []string{unfinished, uuid.Must(uuid.NewV7()).String(), "untimed"} {
			require.OK(t, fixture.Handle(ib, message.NewMessage(id, nil), doNothing))
		}

		owner.Exec(t, "UPDATE "+owner.Table("inbox")+" SET processed_at = NULL WHERE event_id = '"+unfinished+"'")

		rights := scriptsIn(t, securityPage)[0]
		reader, _ := newRole(t, owner, regexp.MustCompile(`GRANT SELECT, .* ON`).ReplaceAllString(rights, "GRANT SELECT ON"))
		looking := reader.NewUnmigrated(t)

		partitions, err := looking.Partitions(t.Context())
		require.OK(t, err)
		require.Equal(t, "number of partitions", len(partitions), 6)

		for _, p := range partitions {
			isUsed := p.From.Before(time.Now()) && p.To.After(time.Now())
			require.Equal(t, p.Name+" has something unprocessed", p.Unprocessed, isUsed)
			require.Equal(t, p.Name+" has something processed", !p.NewestProcessed.IsZero(), isUsed)
		}
	})
}

// A consumer would stay paused.
func TestWhoMayNotResumeAConsumerCannotPauseIt(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.PGX)

	service, grant := newRole(t, db, scriptsIn(t, securityPage)[0])
	grant("REVOKE DELETE ON inbox_upkeep FROM shop_service")
	require.ErrorNames(t, service.New(t).Pause(t.Context(), "billing"), "permission denied")
}

func TestARoleWithoutPolicies(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.PGX)

	db.New(t, inbox.WithRowLevelSecurity())

	service, grant := newRole(t, db, "CREATE ROLE shop_service LOGIN; GRANT SELECT ON ALL TABLES IN SCHEMA "+db.Schema+" TO shop_service")
	ib := service.NewUnmigrated(t)

	_, err := ib.Migrations(t.Context())
	require.ErrorNames(t, err, "row-level security", "CREATE POLICY")

	_, advice, _ := strings.Cut(err.Error(), "as their owner: ")
	grant(advice)

	m, err := ib.Migrations(t.Context())
	require.OK(t, err)
	require.Equal(t, "version", m.Applied, m.Known)
}

func TestAServiceThatLosesARight(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "holds its messages until it has that again", func(t *testing.T, owner *testdb.DB) {
		service, grant := newRole(t, owner, scriptsIn(t, securityPage)[0])
		s := fixture.New(t, service, fixture.Consumer("billing"))

		grant("REVOKE INSERT ON inbox FROM shop_service")

		handled := running.Go(func() error { return s.Handle("e1", doNothing) })

		require.Eventually(t, "the log tells of it", func() bool { return len(s.Log.Errors()) == 1 })
		require.ErrorNames(t, s.Log.Errors()[0].Err, "docs/security.md", "permission denied")
		grant("GRANT INSERT ON inbox TO shop_service")
		require.OK(t, require.Await(t, "the message", handled))
	})
}

func TestAServiceThatMayNotUpdateTheUpkeepTable(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "is told the missing grant", func(t *testing.T, owner *testdb.DB) {
		scripts := scriptsIn(t, securityPage)
		service, grant := newRole(t, owner, scripts[0])
		logger := fixture.NewLog()
		ib := service.New(t, inbox.WithLogger(logger), inbox.WithRetention(time.Hour))
		fixture.StartUpkeep(t, ib)

		upkeepFix := func() string {
			findings, err := ib.Check(t.Context())
			require.OK(t, err)

			for _, f := range findings {
				if f.Name == "upkeep" {
					return f.Fix
				}
			}

			return ""
		}

		require.Eventually(t, "the log names a problem", func() bool { return len(logger.Errors()) > 0 })
		logger.RequireOneWarning(t, "forbidden-upkeep", "update that table")
		require.Equal(t, "the fix names the grant", strings.Contains(upkeepFix(), "the privilege to update "), true)

		grant(scripts[1])
		require.Eventually(t, "the upkeep runs", func() bool { return upkeepFix() == "" })
		require.Equal(t, "the probe's rows", owner.Int(t, "SELECT count(*) FROM "+owner.Table("inbox_upkeep")+" WHERE duty = 'probe'"), 0)
	})
}

func TestAPublishingServiceWithTheRightsFromTheDocumentation(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PGX}, "deletes published messages, and its upkeep sends the rest", func(t *testing.T, owner *testdb.DB) {
		scripts := scriptsIn(t, securityPage)
		service, grant := newRole(t, owner, scripts[0])
		service.SetTiming(t, func(d *timing.Durations) { d.Resend = 100 * time.Millisecond })

		ib := service.New(t, fixture.Consumer("billing"))
		invoicing := fixture.NewInvoicing(t, ib)
		invoicing.LeaveUnsent(t, "unsent")
		invoicing.Send(t, "sent")
		require.Eventually(t, "the progress is saved", func() bool {
			waiting := owner.WaitingOutputs(t)

			return len(waiting) == 1 && waiting[0].LastError != ""
		})

		grant(scripts[1])
		fixture.StartUpkeep(t, ib)
		require.Eventually(t, "no outputs are left", func() bool { return owner.Count(t, "inbox_outputs") == 0 })
		require.Equal(t, "invoices", invoicing.Sent(), []string{"invoice of sent", "invoice of unsent"})
	})
}

func TestAHandlerThatChangesItsRole(t *testing.T) {
	t.Parallel()

	testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.PGX}, "fails with an error that names the privilege", func(t *testing.T, owner *testdb.DB) {
		service, grant := newRole(t, owner, scriptsIn(t, securityPage)[0])
		grant("CREATE ROLE shop_service_tenant; GRANT shop_service_tenant TO shop_service")
		t.Cleanup(func() { owner.Exec(t, "DROP ROLE "+owner.Schema+"_service_tenant") })

		handler := service.New(t, fixture.Consumer("billing")).
			Middleware(func(msg *message.Message) ([]*message.Message, error) {
				tx, _ := inbox.TxFromContext(msg.Context())
				_, err := tx.ExecContext(msg.Context(), "SET LOCAL ROLE "+owner.Schema+"_service_tenant")

				return message.Messages{message.NewMessage("invoice", nil)}, err
			})

		handled := running.Go(func() error {
			_, err := handler(message.NewMessage("e1", nil))

			return err
		})

		require.ErrorNames(t, require.Await(t, "the message", handled), "docs/security.md", "permission denied")
	})
}

// newRole runs a script that makes the role shop_service, under another name. It returns the database for that role, and a function
// that runs further scripts.
func newRole(t *testing.T, owner *testdb.DB, script string) (service *testdb.DB, grant func(script string)) {
	t.Helper()
	owner.New(t)

	role := owner.Schema + "_service"
	grant = func(script string) {
		owner.Exec(t, "BEGIN; SET LOCAL search_path = "+owner.Schema+"; "+strings.ReplaceAll(script, "shop_service", role)+"; COMMIT")
	}

	grant(script)
	t.Cleanup(func() { owner.Exec(t, "DROP OWNED BY "+role+"; DROP ROLE "+role) })
	grant("GRANT USAGE ON SCHEMA " + owner.Schema + " TO shop_service; GRANT INSERT ON effects TO shop_service")

	return as(t, owner, role), grant
}

// consume handles an order in both modes. Each handler fails in its first attempt.
func consume(t *testing.T, db *testdb.DB, ib *inbox.Inbox) {
	t.Helper()

	router := message.NewDefaultRouter(nil)

	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	soon := inbox.WithBackoff(time.Millisecond, time.Millisecond)

	retrying, err := ib.Subscriber("billing", broker, inbox.WithStoreOnFailure(), soon)
	require.OK(t, err)

	var charges, mails atomic.Int32

	router.AddHandler("billing", "orders", retrying, "invoices", broker, func(msg *message.Message) ([]*message.Message, error) {
		if charges.Add(1) == 1 {
			return nil, errors.New("no money")
		}

		return message.Messages{message.NewMessage("invoice", nil)}, db.WriteEffectInTx(msg.Context(), "charge")
	}).AddMiddleware(ib.Middleware)

	storing, err := ib.Subscriber("mailer", broker, soon)
	require.OK(t, err)
	router.AddConsumerHandler("mailer", "orders", storing, func(msg *message.Message) error {
		_, err := inbox.Once(msg.Context(), "mail", func(context.Context) ([]byte, error) { return []byte("receipt"), nil })
		if err == nil && mails.Add(1) == 1 {
			err = errors.New("no connection")
		}

		if err != nil {
			return err
		}

		return inbox.InTx(msg.Context(), func(tx *sql.Tx) error { return db.WriteEffect(msg.Context(), tx, "mail") })
	})

	stop := running.Run(t, router)

	require.OK(t, broker.Publish("orders", message.NewMessage("order-1", nil)))
	require.Eventually(t, "both events are processed", func() bool {
		return len(testdb.Entries(t, ib, inbox.Filter{State: inbox.StateProcessed})) == 2
	})
	stop()
}

// as returns the same database for another role.
func as(t *testing.T, db *testdb.DB, role string) *testdb.DB {
	t.Helper()

	return testdb.Reopen(t, db.Engine, db.DSN+"&search_path="+db.Schema, db.Schema).AsRole(t, role)
}

var (
	script           = regexp.MustCompile("(?ms)^```sql\n(.*?)^```$")
	backgroundGrants = regexp.MustCompile(`(?m)^-- For the background work.*\n`)
)

// scriptsIn returns a page's blocks of SQL. The grants for the background work count as a block of their own.
func scriptsIn(t *testing.T, page string) (scripts []string) {
	t.Helper()

	text, err := os.ReadFile(page)
	require.OK(t, err)

	for _, found := range script.FindAllStringSubmatch(string(text), -1) {
		scripts = append(scripts, backgroundGrants.Split(found[1], 2)...)
	}

	return scripts
}
