package ordinary_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const counterVariable = "INBOX_TEST_COUNTER"

// counter is a service in a child process that books each message of a watermill-sql topic.
type counter struct {
	Plain        bool // without the README's diff
	SubscriberTx bool // the handler writes in watermill-sql's transaction
	OwnTx        bool // the handler writes in the transaction of a middleware after the inbox

	// The process kills itself in the third message, before or after the inbox's commit.
	DiesBeforeCommit, DiesAfterCommit bool

	process.Database
}

func TestKilledServiceOnWatermillSQL(t *testing.T) {
	t.Parallel()

	for _, c := range []struct {
		name    string
		service counter
	}{
		{name: "loses nothing on plain Watermill", service: counter{Plain: true, SubscriberTx: true}},
		{name: "loses nothing through ib.DB"},
		{name: "loses nothing with its own transaction after the inbox", service: counter{OwnTx: true}},
	} {
		testdb.ForEach(t, []testdb.Engine{testdb.PQ, testdb.MySQL}, c.name, func(t *testing.T, db *testdb.DB) {
			r := newRepository(t, db)
			db.New(t)
			publishToSQL(t, db)

			spec := c.service
			spec.Database = process.DatabaseOf(db)

			for run := range 4 {
				dying := spec
				dying.DiesBeforeCommit = run%2 == 0
				dying.DiesAfterCommit = run%2 == 1

				child := process.Start(t, counterVariable, dying)
				require.Equal(t, "end", child.AwaitEnd(t), "signal: killed")
				require.Equal(t, "warned", hasLogged(child, "warning=outer-transaction"), false)
			}

			child := process.Start(t, counterVariable, spec)
			require.Eventually(t, "all messages are acked", func() bool {
				return db.Int(t, "SELECT max(offset_acked) FROM "+db.Table("offsets")) == events
			})
			child.Kill(t)

			require.Equal(t, "movements", db.Int(t, r.sql(movements)), events)
		})
	}
}

func hasLogged(ended *process.Process, text string) bool {
	for line := range ended.Lines {
		if strings.Contains(line, text) {
			return true
		}
	}

	return false
}

func sqlSubscriberConfig(db *testdb.DB) wsql.SubscriberConfig {
	messages := func(string) string { return db.Table("messages") }
	offsets := func(string) string { return db.Table("offsets") }
	config := wsql.SubscriberConfig{InitializeSchema: true, PollInterval: 20 * time.Millisecond}

	if db.Engine == testdb.MySQL {
		config.SchemaAdapter = wsql.DefaultMySQLSchema{GenerateMessagesTableName: messages, SubscribeBatchSize: 1}
		config.OffsetsAdapter = wsql.DefaultMySQLOffsetsAdapter{GenerateMessagesOffsetsTableName: offsets}
	} else {
		config.SchemaAdapter = wsql.DefaultPostgreSQLSchema{GenerateMessagesTableName: messages, SubscribeBatchSize: 1}
		config.OffsetsAdapter = wsql.DefaultPostgreSQLOffsetsAdapter{GenerateMessagesOffsetsTableName: offsets}
	}

	return config
}

func publishToSQL(t *testing.T, db *testdb.DB) {
	t.Helper()

	config := wsql.PublisherConfig{SchemaAdapter: sqlSubscriberConfig(db).SchemaAdapter, AutoInitializeSchema: true}
	publisher, err := wsql.NewPublisher(wsql.BeginnerFromStdSQL(db.DB), config, nil)
	require.OK(t, err)

	for range events {
		require.OK(t, publisher.Publish("orders", message.NewMessage(watermill.NewUUID(), []byte("{}"))))
	}
}

func runCounter(c counter) error {
	db, err := c.Open()
	if err != nil {
		return err
	}

	repo := &repository{DB: db.DB, tables: db}
	logger := watermill.NewSlogLogger(slog.New(slog.NewTextHandler(os.Stdout, nil)))

	router := message.NewDefaultRouter(nil)
	if c.DiesAfterCommit {
		router.AddMiddleware(dieInThirdMessage)
	}

	if !c.Plain {
		ib, err := db.NewInbox(inbox.WithLogger(logger))
		if err != nil {
			return err
		}

		repo.DB = ib.DB()
		router.AddMiddleware(ib.Middleware)
		router.AddPlugin(ib.Plugin)
	}

	if c.DiesBeforeCommit {
		router.AddMiddleware(dieInThirdMessage)
	}

	if c.OwnTx {
		router.AddMiddleware(inTransaction(repo, bareTx))
	}

	subscriber, err := wsql.NewSubscriber(wsql.BeginnerFromStdSQL(db.DB), sqlSubscriberConfig(db), logger)
	if err != nil {
		return err
	}

	router.AddMiddleware(middleware.Timeout(require.Patience))
	router.AddConsumerHandler("billing", "orders", subscriber, func(msg *message.Message) error {
		return c.book(msg.Context(), repo)
	})

	return router.Run(context.Background())
}

func (c counter) book(ctx context.Context, repo *repository) error {
	switch {
	case c.SubscriberTx:
		tx, _ := wsql.TxFromContext(ctx)

		return errorOf(tx.ExecContext(ctx, repo.sql(bookFive)))
	case c.OwnTx:
		return repo.exec(ctx, ctx.Value(txKey{}).(querier), bookFive)
	default:
		return repo.exec(ctx, repo, bookFive)
	}
}

// dieInThirdMessage sends SIGKILL to its own process when the third call of h has returned.
func dieInThirdMessage(h message.HandlerFunc) message.HandlerFunc {
	calls := 0

	return func(msg *message.Message) ([]*message.Message, error) {
		outputs, err := h(msg)

		calls++
		if calls == 3 {
			return nil, fmt.Errorf("survived SIGKILL: %w", syscall.Kill(os.Getpid(), syscall.SIGKILL))
		}

		return outputs, err
	}
}
