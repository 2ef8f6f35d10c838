package remedies_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// slowCall is how long the slow handlers of this file take.
const slowCall = 600 * time.Millisecond

func TestSlowHandlersAndTimeouts(t *testing.T) {
	t.Parallel()

	servers := []testdb.Engine{testdb.PQ, testdb.MySQL}

	follow(t, []remedy{{
		name:     "WithTxTimeout above a handler that outlasts Timeout",
		sections: []string{"docs/wiring.md#the-two-timeouts"},
		engines:  servers,
		run:      outlastTimeout,
		problem:  "0 effects, 0 repeated, 1 poisoned",
		want:     "1 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "WithTxTimeout above a slow handler without a poison queue",
		sections: []string{"docs/wiring.md#the-two-timeouts"},
		engines:  servers,
		run:      outlastTxTimeoutWithoutAPoisonQueue,
		problem:  "[nacked nacked nacked nacked], 0 effects",
		want:     "[acked acked acked acked], 1 effects",
	}, {
		name:     "raising both limits under AddHandler",
		sections: []string{"docs/store-then-process.md#hung-handlers"},
		engines:  servers,
		run:      outlastTxTimeoutUnderAddHandler,
		problem:  "0 effects, 0 repeated, 1 poisoned",
		want:     "1 effects, 0 repeated, 0 poisoned",
	}, {
		name:     "a second pool for slow statements",
		sections: []string{"docs/mysql.md#mysql-and-mariadb"},
		engines:  []testdb.Engine{testdb.MySQL},
		run:      outlastReadTimeout,
		problem:  "committed, with an error: true",
		want:     "committed, with an error: false",
	}, {
		name:     "one connection on SQLite",
		sections: []string{"docs/sqlite.md#sqlite"},
		engines:  []testdb.Engine{testdb.SQLite},
		run:      sqliteRemedy{oneConnection: true}.run,
		want:     "the request has written",
	}})
}

// openForASlowCall gives a careless service a limit below the call's time.
func (s *shop) openForASlowCall() {
	if s.follows {
		s.open()
	} else {
		s.open(inbox.WithTxTimeout(slowCall / 2))
	}
}

// chargeSlowly ignores the end of its context.
func (s *shop) chargeSlowly(msg *message.Message) error {
	<-time.After(slowCall)

	return s.write(context.WithoutCancel(msg.Context()), string(msg.Payload))
}

func outlastTimeout(_ *testing.T, s *shop) string {
	s.openForASlowCall()
	s.middlewares[3] = middleware.Timeout(slowCall / 4)
	s.start(s.chargeSlowly)
	s.deliver(newOrder(0))

	return s.summary()
}

func outlastTxTimeoutWithoutAPoisonQueue(t *testing.T, s *shop) string {
	s.openForASlowCall()
	s.middlewares = []message.HandlerMiddleware{inbox.FailuresOnly(nil), s.ib.Middleware}
	s.startCalm(s.chargeSlowly)

	order, answers := newOrder(0), make([]string, 4)
	for i := range answers {
		answers[i] = s.deliverOnce(order)
	}

	return fmt.Sprintf("%v, %d effects", answers, len(s.db.Effects(t)))
}

func outlastTxTimeoutUnderAddHandler(t *testing.T, s *shop) string {
	s.openForASlowCall()
	s.startRetried(s.chargeSlowly, inbox.WithHandlerTimeout(require.Patience), inbox.WithMaxAttempts(2))
	s.deliver(newOrder(0))
	require.Eventually(t, "the event's end", func() bool { return len(s.db.Effects(t))+s.broker.Distinct("poison") > 0 })

	return s.summary()
}

func outlastReadTimeout(t *testing.T, s *shop) string {
	pool := s.db
	if !s.follows {
		pool = testdb.Reopen(t, s.db.Engine, s.db.DSN+"&readTimeout=1s", s.db.Schema)
	}

	_, err := pool.ExecContext(t.Context(), "INSERT INTO "+s.db.Table("effects")+" (event) SELECT CONCAT('report ', SLEEP(2))")
	require.Eventually(t, "the commit", func() bool { return s.db.Effects(t)["report 0"] == 1 })

	return fmt.Sprint("committed, with an error: ", err != nil)
}

// sqliteRemedy sends a web request while a handler waits for another service.
type sqliteRemedy struct{ subscriber, oneConnection bool }

func (r sqliteRemedy) run(t *testing.T, s *shop) string {
	if !r.subscriber { // beside Subscriber, the request can meet the inbox's own short writes
		s.beImpatient()
	}

	if r.oneConnection {
		s.pool.SetMaxOpenConns(1)
	}

	s.open()

	var source message.Subscriber = s.source

	if r.subscriber {
		source = s.subscriber("billing", s.source)
		s.middlewares = []message.HandlerMiddleware{inbox.RecordErrors}
	}

	answer := make(chan error, 1)

	s.router.AddConsumerHandler("billing", "orders", source, func(msg *message.Message) error {
		served := make(chan struct{})

		go func() {
			defer close(served)

			answer <- s.write(t.Context(), "request")
		}()

		<-time.After(slowCall)

		if !s.follows { // even on a busy machine, the call outlasts the request
			<-served
		}

		return inbox.InTx(msg.Context(), func(*sql.Tx) error { return s.charge(msg) })
	})
	s.run()
	s.deliver(newOrder(0))

	err := require.Await(t, "the request's end", answer)
	if err != nil {
		require.ErrorNames(t, err, "database is locked")
		require.Eventually(t, "the warning", func() bool { return s.log.Count("blocking-handler") > 0 })

		return "the request is locked out"
	}

	s.db.AwaitOnce(t, "0", "request")

	return "the request has written"
}
