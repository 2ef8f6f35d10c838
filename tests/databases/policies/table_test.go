package policies_test

import (
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// reach says where a set-up gives each tenant its own rows. Each value includes the earlier ones.
type reach int

const (
	nowhere        reach = iota
	inRequests           // on the plain pool, and in web requests that do not wait for a connection
	ifKnownEarlier       // in handlers without batching, if a middleware before the inbox adds the tenant
	everywhere
)

var onPgx = []testdb.Engine{testdb.PGX}

var setUps = map[string]struct {
	engines    []testdb.Engine
	open       opener
	repository repository
	reach      reach
}{
	"the recipe":                    {testdb.Postgres, wrapped(moments{}), byRecipe, everywhere},
	"the recipe beside PrepareConn": {onPgx, pgxPool(prepareConn), byRecipe, everywhere},
	"the recipe on NewPool":         {onPgx, pgxPool(noHook), byPgxRecipe, everywhere},
	"the recipe on TxFromContext":   {onPgx, pgxPool(noHook), byTxFromContext, everywhere},
	"PrepareConn and NewPool":       {onPgx, pgxPool(prepareConn), byPgx, everywhere},
	"QueryTracer":                   {onPgx, pgxPool(traceQueries), byPgx, everywhere},
	"a wrapper of ExecContext":      {testdb.Servers, wrapped(moments{exec: true}), byTransaction, everywhere},
	"stdlib's hooks":                {onPgx, stdlibHooks, byTransaction, ifKnownEarlier},
	"a wrapper of ResetSession":     {testdb.Servers, wrapped(moments{connect: true, reset: true}), byTransaction, ifKnownEarlier},
	"a wrapper of BeginTx":          {testdb.Servers, wrapped(moments{begin: true}), byTransaction, ifKnownEarlier},
	"PrepareConn and DB":            {onPgx, pgxPool(prepareConn), byDBOnPgxPool, inRequests},
	"PrepareConn and TxFromContext": {onPgx, pgxPool(prepareConn), byPgxTxFromContext, inRequests},
	"AcquireTracer":                 {onPgx, pgxPool(traceAcquire), byPgx, inRequests},
	"AfterConnect":                  {onPgx, pgxPool(afterConnect), byPgx, nowhere},
	"a wrapper of Connect":          {[]testdb.Engine{testdb.PQ}, wrapped(moments{connect: true}), byTransaction, nowhere},
	"BeforeConnect":                 {[]testdb.Engine{testdb.MySQL}, mysqlBeforeConnect, byTransaction, nowhere},
}

func TestWhereASetUpSeparatesTenants(t *testing.T) {
	t.Parallel()

	for name, c := range setUps {
		for _, engine := range testdb.Included(t, c.engines...) {
			t.Run(name+"/"+engine.Name, func(t *testing.T) {
				t.Parallel()

				s := newShop(t, engine)
				c.open(t, s)

				plain := c.repository(s, nil)
				require.OK(t, running.Concurrently(len(tenants), func(i int) error { return plain(as(t.Context(), tenants[i])) }))
				require.Equal(t, "right on the plain pool", s.eachSignedItsOwn(t), c.reach >= inRequests)

				for _, mode := range []string{"Middleware", "AddHandler", "Subscriber", "batching"} {
					s.checkMode(t, mode, c.repository, c.reach)
				}
			})
		}
	}
}

func (s *shop) checkMode(t *testing.T, mode string, newSigner repository, want reach) {
	t.Helper()

	var opts []inbox.Option
	if mode == "batching" {
		opts = append(opts, inbox.WithBatching(len(tenants)))
	}

	ib := s.newInbox(t, opts...)
	sign := newSigner(s, ib)
	broker, stop := startRouter(t, ib, mode, sign)

	isRight := func(addedIn string) bool {
		var messages []*message.Message

		for _, tenant := range tenants {
			msg := message.NewMessage(watermill.NewUUID(), nil)
			msg.Metadata = message.Metadata{"tenant": tenant, "added in": addedIn}
			messages = append(messages, msg)
		}

		broker.Deliver(t, messages...)
		s.admin.AwaitEmptyQueue(t)

		return s.eachSignedItsOwn(t)
	}

	require.Equal(t, mode+": right if the handler adds the tenant", isRight("handler"), want == everywhere)

	if want == everywhere || (want == ifKnownEarlier && mode != "batching") {
		require.Equal(t, mode+": right if a middleware adds the tenant", isRight("middleware"), true)
	} else { // needs a batch, or a wait for a connection
		require.Eventually(t, mode+": a wrong tenant despite the middleware", func() bool { return !isRight("middleware") })
	}

	stop()

	for _, tenant := range append([]string{""}, tenants...) {
		require.OK(t, sign(as(t.Context(), tenant)))
	}

	require.Equal(t, mode+": right in the next web requests", s.eachSignedItsOwn(t), want >= inRequests)
}

func addTenant(next message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		if msg.Metadata["added in"] == "middleware" {
			msg.SetContext(as(msg.Context(), msg.Metadata["tenant"]))
		}

		return next(msg)
	}
}

func startRouter(t *testing.T, ib *inbox.Inbox, mode string, sign signer) (broker running.Broker, stop func()) {
	t.Helper()

	router, broker := running.NewRouter(t), running.NewBroker()
	router.AddMiddleware(addTenant)

	handle := func(msg *message.Message) error { return sign(as(msg.Context(), msg.Metadata["tenant"])) }

	switch mode {
	case "AddHandler":
		_, err := ib.AddConsumerHandler(router, mode, "orders", broker, handle)
		require.OK(t, err)
	case "Subscriber":
		stored, err := ib.Subscriber(mode, broker, inbox.WithConcurrency(16))
		require.OK(t, err)

		router.AddConsumerHandler(mode, "orders", stored, func(msg *message.Message) error {
			return inbox.InTx(msg.Context(), func(*sql.Tx) error { return handle(msg) })
		})
	default:
		router.AddMiddleware(ib.Middleware)
		router.AddConsumerHandler(mode, "orders", broker, handle)
	}

	return broker, running.Run(t, router)
}
