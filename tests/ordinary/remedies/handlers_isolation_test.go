package remedies_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The ways to lock an account.
const (
	lockForUpdate = "SELECT id FROM %s WHERE id = 1 FOR UPDATE"
	lockAdvisory  = "SELECT pg_advisory_xact_lock(hashtext('%s'))"
	lockByUpdate  = "UPDATE %s SET version = version + 1 WHERE id = 1"
)

const (
	overdrawn = "balance -20, 1 audit"
	covered   = "balance 40, 1 audit"
)

func TestRaisingAHandlersIsolationLevel(t *testing.T) {
	t.Parallel()

	for name, lock := range map[string]string{"FOR UPDATE": lockForUpdate, "an advisory lock": lockAdvisory} {
		for _, level := range []sql.IsolationLevel{sql.LevelRepeatableRead, sql.LevelSerializable} {
			follow(t, []remedy{{
				name:     fmt.Sprint("replacing ", name, " at ", level),
				sections: []string{"docs/handlers.md#who-must-see-the-work-before-the-handler-returns"},
				engines:  testdb.Postgres,
				run: func(t *testing.T, s *shop) string {
					if s.follows {
						return withdrawals{level: level, handlerLock: lockByUpdate, requestLock: lockByUpdate}.run(t, s)
					}

					return withdrawals{level: level, handlerLock: lock, requestLock: lock}.run(t, s)
				},
				problem: overdrawn,
				want:    covered,
			}, {
				name:    fmt.Sprint(name, " beside ", level, " on plain Watermill"),
				engines: []testdb.Engine{testdb.PQ},
				run:     withdrawals{level: level, handlerLock: lock, requestLock: lock, isPlain: true}.run,
				want:    covered,
			}})
		}
	}

	follow(t, []remedy{{
		name:     "changing only the handler's lock",
		sections: []string{"docs/data-layers.md#set-an-isolation-level"},
		engines:  []testdb.Engine{testdb.PQ},
		run:      withdrawals{level: sql.LevelSerializable, handlerLock: lockByUpdate, requestLock: lockForUpdate}.run,
		want:     overdrawn,
	}, {
		name:     "keeping FOR UPDATE on MySQL",
		sections: []string{"docs/data-layers.md#set-an-isolation-level"},
		engines:  []testdb.Engine{testdb.MySQL},
		run:      withdrawals{level: sql.LevelSerializable, handlerLock: lockForUpdate, requestLock: lockForUpdate}.run,
		want:     covered,
	}, {
		name:     "a level in a statement's text",
		sections: []string{"docs/troubleshooting.md#a-consumer-is-stuck"},
		engines:  testdb.Postgres,
		run:      setTheLevelAsText,
		problem:  "error 25001",
		want:     "<nil>",
	}, {
		name:     "a level in a statement's text on MySQL",
		sections: []string{"docs/troubleshooting.md#a-consumer-is-stuck"},
		engines:  []testdb.Engine{testdb.MySQL},
		run:      setTheLevelAsText,
		want:     "error 25001",
	}})
}

// withdrawals takes 60 from a balance of 100 twice: in a web request, and in a handler that has begun before that request.
// The handler first calls a repository method that asks for a level, and its event has a concurrent duplicate.
type withdrawals struct {
	level                    sql.IsolationLevel
	handlerLock, requestLock string
	isPlain                  bool // neither an inbox nor a duplicate
}

func (w withdrawals) run(t *testing.T, s *shop) string {
	accounts, movements := s.createLayersAccounts(), s.db.Table("movements")
	s.db.Exec(t, "CREATE TABLE "+movements+" (cents int)")
	s.db.Exec(t, "INSERT INTO "+movements+" VALUES (100)")

	sum := "SELECT sum(cents) FROM " + movements
	withdraw := func(ctx context.Context, lock string) error {
		return s.inLayersTx(ctx, nil, func(tx *sql.Tx) error {
			if _, err := tx.ExecContext(ctx, fmt.Sprintf(lock, accounts)); err != nil {
				return err
			}

			var balance int
			if err := tx.QueryRowContext(ctx, sum).Scan(&balance); err != nil || balance < 60 {
				return err
			}

			_, err := tx.ExecContext(ctx, "INSERT INTO "+movements+" VALUES (-60)")

			return err
		})
	}

	strict := &sql.TxOptions{Isolation: w.level}
	s.openOrdinary(inbox.WithConsumerTxOptions("billing", strict))

	if w.isPlain {
		require.OK(t, s.repo.Close())
		s.middlewares, s.repo = nil, s.pool.DB
	}

	held, release := context.WithCancel(t.Context())
	defer release()

	begun := make(chan struct{})
	pause := sync.OnceFunc(func() {
		close(begun)
		<-held.Done()
	})

	s.startCalm(func(msg *message.Message) error {
		ctx := msg.Context()
		if err := s.inLayersTx(ctx, strict, func(tx *sql.Tx) error { return s.pool.WriteEffect(ctx, tx, "audit") }); err != nil {
			return err
		}

		pause()

		return withdraw(ctx, w.handlerLock)
	})

	copies := []*message.Message{newOrder(0)}
	duplicate := copies[0].Copy()
	s.source <- copies[0]

	require.Await(t, "the handler's start", begun)

	if !w.isPlain {
		copies = append(copies, duplicate)
		s.source <- duplicate

		s.db.AwaitLock(t, "%"+s.db.Table("inbox")+"%")
	}

	require.OK(t, withdraw(t.Context(), w.requestLock))
	release()

	for _, msg := range copies {
		require.Await(t, "an ack", msg.Acked())
	}

	return fmt.Sprintf("balance %d, %d audit", s.db.Int(t, sum), s.db.Effects(t)["audit"])
}

func setTheLevelAsText(_ *testing.T, s *shop) string {
	opts := []inbox.Option{fixture.Consumer("billing")}
	if s.follows {
		opts = append(opts, inbox.WithConsumerTxOptions("billing", &sql.TxOptions{Isolation: sql.LevelSerializable}))
	}

	s.openOrdinary(opts...)

	err := fixture.Handle(s.ib, newOrder(0), func(ctx context.Context) error {
		return s.inLayersTx(ctx, nil, func(tx *sql.Tx) error {
			if _, err := tx.ExecContext(ctx, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"); err != nil {
				return err
			}

			return s.pool.WriteEffect(ctx, tx, "audit")
		})
	})

	text := fmt.Sprint(err)
	if strings.Contains(text, "must be called before any query") || strings.Contains(text, "Error 1568") {
		return "error 25001"
	}

	return text
}
