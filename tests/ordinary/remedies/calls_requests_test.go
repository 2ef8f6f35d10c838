package remedies_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/clause"
	"gorm.io/gorm/logger"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestARequestThatSavesAllColumns(t *testing.T) {
	t.Parallel()

	const (
		lost = "Anne has 0 points"
		kept = "Anne has 1 points"
	)

	engines := []testdb.Engine{testdb.PGX, testdb.MySQL} // SQLite's route is Subscriber

	followInBothWirings(t, []remedy{{
		name:     "loses nothing without the inbox",
		sections: []string{"docs/handlers.md#who-must-see-the-work-before-the-handler-returns"},
		engines:  engines,
		run:      overwriteRemedy{withoutInbox: true}.run,
		problem:  lost,
		want:     kept,
	}, {
		name:     "locking the row in the request",
		sections: []string{"docs/handlers.md#who-must-see-the-work-before-the-handler-returns"},
		engines:  engines,
		run:      overwriteRemedy{forUpdate: true}.run,
		want:     kept,
	}, {
		name:     "locking the row in a concurrent handler",
		sections: []string{"docs/handlers.md#who-must-see-the-work-before-the-handler-returns"},
		engines:  engines,
		run:      overwriteRemedy{inHandler: true, forUpdate: true}.run,
		problem:  lost,
		want:     kept,
	}, {
		name:     "locking the row without its key",
		sections: []string{"docs/handlers.md#who-must-see-the-work-before-the-handler-returns"},
		engines:  []testdb.Engine{testdb.PGX},
		run:      overwriteRemedy{inHandler: true, forUpdate: true, noKey: true}.run,
		want:     kept,
	}, {
		name:     "saving only the changed column in a concurrent handler",
		sections: []string{"docs/rules.md#every-service"},
		engines:  engines,
		run:      overwriteRemedy{inHandler: true, oneColumn: true}.run,
		want:     kept,
	}, {
		name:     "saving only the changed column",
		sections: []string{"docs/handlers.md#who-must-see-the-work-before-the-handler-returns"},
		engines:  engines,
		run:      overwriteRemedy{oneColumn: true}.run,
		want:     kept,
	}, {
		name:     "calling before the write",
		sections: []string{"docs/handlers.md#who-must-see-the-work-before-the-handler-returns"},
		engines:  engines,
		run:      overwriteRemedy{callFirst: true}.run,
		want:     kept,
	}})

	// follow stages a problem on only one engine.
	testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "overwrites the handler's write on MariaDB too", func(t *testing.T, db *testdb.DB) {
		require.Equal(t, "the result", overwriteRemedy{}.run(t, newShop(t, db, false)), lost)
	})
}

type loyalCustomer struct {
	ID     int
	Name   string
	Points int
}

// overwriteRemedy has a handler that adds a point and makes a call, during which a request renames the customer.
// With inHandler, a second handler does so instead.
type overwriteRemedy struct{ inHandler, withoutInbox, forUpdate, noKey, oneColumn, callFirst bool }

func (r overwriteRemedy) run(t *testing.T, s *shop) string {
	if !s.follows {
		r = overwriteRemedy{inHandler: r.inHandler}
	}

	if r.withoutInbox {
		s.open(inbox.WithoutHandlers("billing"))
	} else {
		s.open()
	}

	table := s.db.Schema + ".customers"
	s.db.Exec(t, "CREATE TABLE "+table+" (id int PRIMARY KEY, name text, points int)")
	s.db.Exec(t, "INSERT INTO "+table+" VALUES (1, 'Ann', 0)")

	orm, renamed := openGORM(t, s.db.Engine, s.repo, new(gorm.Config)).Table(table).Session(new(gorm.Session)), make(chan error, 1)
	inCall, answer := make(chan struct{}), make(chan struct{})

	call := func() {
		close(inCall)
		<-answer
	}

	s.router.AddConsumerHandler("billing", "orders", s.source, func(msg *message.Message) error {
		if r.callFirst {
			call()
		} else {
			defer call()
		}

		return orm.WithContext(msg.Context()).Where("id = 1").Update("points", gorm.Expr("points + 1")).Error
	})

	renames := running.NewBroker()
	s.router.AddConsumerHandler("renaming", "renames", renames, func(msg *message.Message) error { return r.rename(msg.Context(), orm) })
	s.run()

	order := newOrder(0)
	s.source <- order

	require.Await(t, "the call", inCall)

	go func() {
		if !r.inHandler {
			renamed <- r.rename(t.Context(), orm)
		} else if answer := s.deliverOnceFrom(renames, newOrder(1)); answer == "acked" {
			renamed <- nil
		} else {
			renamed <- errors.New(answer)
		}
	}()

	if r.withoutInbox || r.callFirst {
		require.OK(t, require.Await(t, "the request", renamed))
		close(answer)
	} else {
		s.db.AwaitLock(t, "%"+s.db.Schema+"%customers%")
		close(answer)
		require.OK(t, require.Await(t, "the request", renamed))
	}

	require.Await(t, "the ack", order.Acked())

	var found loyalCustomer
	require.OK(t, orm.First(&found).Error)

	return fmt.Sprint(found.Name, " has ", found.Points, " points")
}

func (r overwriteRemedy) rename(ctx context.Context, orm *gorm.DB) error {
	var customer loyalCustomer

	loadAndSave := func(load, save *gorm.DB) error {
		if err := load.First(&customer).Error; err != nil {
			return err
		}

		if r.oneColumn {
			return save.Model(&customer).Update("name", "Anne").Error
		}

		customer.Name = "Anne"

		return save.Save(&customer).Error
	}

	orm = orm.WithContext(ctx)
	if !r.forUpdate {
		return loadAndSave(orm, orm)
	}

	lock := clause.Locking{Strength: "UPDATE"}
	if r.noKey {
		lock.Strength = "NO KEY UPDATE"
	}

	return orm.Transaction(func(tx *gorm.DB) error { return loadAndSave(tx.Clauses(lock), tx) })
}

func openGORM(t *testing.T, engine testdb.Engine, pool *sql.DB, config *gorm.Config) *gorm.DB {
	t.Helper()

	dialector := gormpostgres.New(gormpostgres.Config{Conn: pool})
	if engine == testdb.MySQL {
		dialector = gormmysql.New(gormmysql.Config{Conn: pool})
	}

	config.Logger = logger.Discard

	orm, err := gorm.Open(dialector, config)
	require.OK(t, err)

	return orm
}
