package remedies_test

import (
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestAnEventOnTwoTopics(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "business key",
		sections: []string{"docs/identity.md#sources"},
		run:      chargeFromTwoTopics,
		problem:  "2 effects, 0 repeated, 0 poisoned, 2 charges",
		want:     "2 effects, 0 repeated, 0 poisoned, 1 charges",
	}})
}

func chargeFromTwoTopics(t *testing.T, s *shop) string {
	column := "order_id INT"
	if s.follows {
		column += " UNIQUE"
	}

	charges := s.db.Table("charges")
	s.db.Exec(t, "CREATE TABLE "+charges+" ("+column+")")

	skip := "ON CONFLICT DO NOTHING"
	if s.db.Engine == testdb.MySQL {
		skip = "ON DUPLICATE KEY UPDATE order_id = order_id"
	}

	s.open(inbox.WithSource(func(*message.Message) string { return "shop" }))

	topics := map[string]running.Broker{"orders": running.NewBroker(), "rush-orders": running.NewBroker()}
	for topic, source := range topics {
		s.router.AddConsumerHandler("billing-"+topic, topic, source, func(msg *message.Message) error {
			insert := fmt.Sprintf("INSERT INTO %s VALUES (%d) %s", charges, numberOf(msg), skip)

			_, err := s.repo.ExecContext(msg.Context(), insert)
			if err != nil {
				return err
			}

			return s.write(msg.Context(), topic)
		})
	}

	s.run()

	order := newOrder(0)
	for _, source := range topics {
		source.Deliver(t, order.Copy(), order.Copy())
	}

	return fmt.Sprintf("%s, %d charges", s.summary(), s.db.Int(t, "SELECT count(*) FROM "+charges))
}
