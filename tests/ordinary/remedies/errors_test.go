package remedies_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Each service audits, charges and invoices an order. It fails once for each order, and then gets a duplicate.
func TestAdviceInErrors(t *testing.T) {
	t.Parallel()

	all := []testdb.Engine{testdb.PQ, testdb.MySQL, testdb.SQLite}
	withServer := []testdb.Engine{testdb.PQ, testdb.MySQL}
	sqlite := []testdb.Engine{testdb.SQLite}

	for _, c := range []struct {
		name    string
		engines []testdb.Engine
		start   func(s *auditedShop) // follows the advice if s.follows is set
		advice  string
	}{
		{"a write behind the handler's lock", all, auditBehindOwnLock, "pass msg.Context()"},
		{"a write without a connection", all, auditOnAFullPool, "pass msg.Context()"},
		{"a read without a connection", all, readOnAFullPool, "if it only reads, raise SetMaxOpenConns to 3"},
		{"a transaction without the context", withServer, auditInOwnTx, "begun without the handler's context"},
		{"a goroutine beside a transaction", all, auditOnTheSameTx, "let the goroutine use the same sql.Tx"},
		{"a goroutine before a commit", all, auditAfterTheTx, "end the transaction first"},
		{"a message beside InTx", all, remindInsideInTx, "publish on the goroutine of the InTx"},
		{"a message before the end of InTx", all, invoiceAfterInTx, "or after it has returned"},
		{"a second InTx", all, auditInASecondInTx, "use one InTx, or ib.Middleware"},
		{"InTx outside the handler", all, auditOutsideTheHandler, "move the call into the handler"},
		{"InTx before the middleware", all, auditBeforeTheInbox, "that calls InTx after ib.Middleware"},
		{"retries with Pick", all, retryForATenant, "use ib.Subscriber instead of AddHandler"},
		{"Once without a connection", withServer, payOnAFullPool, "allow two connections per running handler"},
		{"Once with one writer", sqlite, payWithOneWriter, "and then write and publish in one inbox.InTx"},
		{"a refused output", all, invoiceToARefusingBroker, "add inbox.FailuresOnly(nil) as the first middleware"},
	} {
		testdb.ForEach(t, c.engines, c.name+" gets advice", func(t *testing.T, db *testdb.DB) {
			s := newAuditedShop(t, db, false)
			order := newOrder(0)
			s.failed.Store(order.UUID, true) // leaves the mistake as the only failure

			c.start(s)
			s.deliverOnce(order)
			require.ErrorNames(t, require.Await(t, "the error", s.firstError), c.advice)
		})

		testdb.ForEach(t, c.engines, c.name+" is cured", func(t *testing.T, db *testdb.DB) {
			s := newAuditedShop(t, db, true)

			c.start(s)
			s.storedDay()
			s.afterDay()
			s.awaitOutputs()
			require.Equal(t, "the result", s.outputSummary(), "16 effects, 0 repeated, 0 poisoned, 8 invoices")
			require.Equal(t, "warnings", s.warnings(), nil)
		})
	}
}

// auditedShop is a shop that writes a second row for each order, and keeps its first error.
type auditedShop struct {
	*shop

	firstError chan error
	afterDay   func() // runs when all orders and their duplicates are acked
}

func newAuditedShop(t *testing.T, db *testdb.DB, follows bool) *auditedShop {
	t.Helper()

	s := &auditedShop{shop: newShop(t, db, follows), firstError: make(chan error, 1), afterDay: func() {}}
	if !follows {
		s.router.AddMiddleware(s.keepFirstError)
	}

	return s
}

func (s *auditedShop) keepFirstError(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		outputs, err := h(msg)
		if err != nil {
			select {
			case s.firstError <- err:
			default:
			}
		}

		return outputs, err
	}
}

// serve runs the router with a handler that consists of the steps.
func (s *auditedShop) serve(steps ...message.NoPublishHandlerFunc) {
	s.startCalm(inSteps(steps...))
}

// inSteps returns a handler that calls the steps until a step fails.
func inSteps(steps ...message.NoPublishHandlerFunc) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		for _, step := range steps {
			if err := step(msg); err != nil {
				return err
			}
		}

		return nil
	}
}

// bill charges and invoices an order, and fails its first attempt.
func (s *shop) bill(msg *message.Message) error {
	return inSteps(s.chargeWithOutput, s.failOnce)(msg)
}

func (s *auditedShop) audit(msg *message.Message) error { return s.auditOn(msg.Context(), s.repo, msg) }

func (s *auditedShop) auditOn(ctx context.Context, target testdb.Execer, msg *message.Message) error {
	return s.pool.WriteEffect(ctx, target, "audit "+string(msg.Payload))
}

// contextIfFollowing drops the message's context unless the service follows the advice.
func (s *auditedShop) contextIfFollowing(msg *message.Message) context.Context {
	if s.follows {
		return msg.Context()
	}

	return s.t.Context()
}
