package remedies_test

import (
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The suite watermill/start follows the advice for each setting.
func TestASettingInTheDSN(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "foreign keys",
		sections: []string{"docs/warnings.md#uneven-foreign-keys", "docs/sqlite.md#sqlite"},
		engines:  []testdb.Engine{testdb.SQLite},
		run:      deleteAnOrderWithItems,
		want:     "0 orphans, warnings []",
	}, {
		name:     "a time zone",
		sections: []string{"docs/warnings.md#session-setting"},
		engines:  testdb.Postgres,
		run:      setATimeZone,
		problem:  "warnings [session-setting]",
		want:     "warnings []",
	}})
}

// withParameter returns the service with a further parameter in its DSN, if it follows the advice.
func (s *shop) withParameter(parameter string) *shop {
	s.t.Helper()

	if !s.follows {
		return s
	}

	return newShop(s.t, testdb.Reopen(s.t, s.db.Engine, s.db.DSN+"&"+parameter, s.db.Schema), true)
}

func deleteAnOrderWithItems(t *testing.T, s *shop) string {
	s = s.withParameter("_pragma=foreign_keys(1)")
	s.pool.Exec(t, `PRAGMA foreign_keys = ON;
		CREATE TABLE orders (id integer PRIMARY KEY);
		CREATE TABLE items (order_id integer REFERENCES orders ON DELETE CASCADE);
		INSERT INTO orders VALUES (1);
		INSERT INTO items VALUES (1)`)

	s.open()
	s.start(func(msg *message.Message) error {
		_, err := s.repo.ExecContext(msg.Context(), "DELETE FROM orders")

		return err
	})
	s.pool.SetMaxIdleConns(0) // the handler gets a connection that the statement has not reached
	s.deliver(newOrder(0))

	return fmt.Sprintf("%d orphans, warnings %v", s.db.Count(t, "items"), s.warnings())
}

func setATimeZone(t *testing.T, s *shop) string {
	s = s.withParameter("timezone=Asia/Tokyo")
	s.pool.Exec(t, "SET TIME ZONE 'Asia/Tokyo'")

	s.open()
	s.start(s.charge)
	s.deliver(newOrder(0))

	return fmt.Sprint("warnings ", s.warnings())
}
