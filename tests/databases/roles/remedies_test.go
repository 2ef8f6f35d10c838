package roles_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestOldHeartbeatsAreDeletedAfterTheGrant(t *testing.T) {
	t.Parallel()

	owner := testdb.OpenWithEffects(t, testdb.PGX)
	scripts := scriptsIn(t, securityPage)
	service, grant := newRole(t, owner, scripts[0])
	grant(scripts[1])
	grant("REVOKE DELETE ON inbox_upkeep FROM shop_service")

	upkeep := owner.Table("inbox_upkeep")
	owner.Exec(t, "INSERT INTO "+upkeep+` (duty, last_error) VALUES ('heartbeat of process old #0', '{"id":"old","at":1,"stopped":true}')`)

	log := fixture.NewLog()
	stop := fixture.StartUpkeep(t, service.New(t, inbox.WithLogger(log)))
	require.Eventually(t, "the warning", func() bool { return log.Count("undeletable-heartbeats") > 0 })

	grant("GRANT DELETE ON inbox_upkeep TO shop_service")
	stop() // instead of waiting a minute for the next round
	fixture.StartUpkeep(t, service.New(t))
	require.Eventually(t, "the heartbeat is deleted", func() bool {
		return owner.Int(t, "SELECT count(*) FROM "+upkeep+" WHERE duty LIKE 'heartbeat of process old%'") == 0
	})
}

func TestCollisionsAreLinkedAfterTheGrant(t *testing.T) {
	t.Parallel()

	owner := testdb.OpenWithEffects(t, testdb.PGX)
	service, grant := newRole(t, owner, scriptsIn(t, securityPage)[0])
	s := fixture.New(t, service)
	orders := fixture.Serve(t, s.Inbox, func(*message.Message) error { return nil }, inbox.WithCollisionDeadLetters())
	orders.DeliverIDs(t, "first")
	grant("REVOKE INSERT ON inbox_steps FROM shop_service")

	operator := owner.New(t)
	collideAndErase := func(id string) {
		orders.Deliver(t, message.NewMessage(id, []byte("ordered")))
		orders.Deliver(t, message.NewMessage(id, []byte("paid")))

		_, err := operator.Erase(t.Context(), inbox.KeyOf(inbox.Event{Consumer: "billing", Source: "orders", ID: id}))
		require.OK(t, err)
	}

	collideAndErase("before")

	unlinked := testdb.Dead(t, operator)
	require.Equal(t, "dead letters without the grant", len(unlinked), 1)

	grant("GRANT INSERT ON inbox_steps TO shop_service")
	collideAndErase("after")
	require.Equal(t, "further dead letters", len(testdb.Dead(t, operator))-len(unlinked), 0)
	require.Equal(t, "warnings", len(s.Log.Warnings("unlinked-collision")), 1)
}
