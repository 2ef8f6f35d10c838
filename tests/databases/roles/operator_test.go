package roles_test

import (
	"context"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestActionsWithoutADeletePolicyFail(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.PGX)

	owner := db.New(t, inbox.WithRowLevelSecurity())
	testdb.Bury(t, owner, "billing", "orders", errors.New("declined"), message.NewMessage("e1", nil))
	letter := testdb.Dead(t, owner)[0]

	role, grant := newRole(t, db, "CREATE ROLE shop_service LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA "+db.Schema+" TO shop_service")
	for _, table := range []string{"inbox", "inbox_outputs", "inbox_payloads", "inbox_steps", "inbox_upkeep"} {
		grant("CREATE POLICY s ON " + table + " FOR SELECT USING (true); CREATE POLICY u ON " + table + " FOR UPDATE USING (true); " +
			"CREATE POLICY i ON " + table + " FOR INSERT WITH CHECK (true)")
	}

	ib := role.NewUnmigrated(t)

	ctx := t.Context()
	_, purging := ib.Purge(ctx, 0)
	_, discarding := ib.Discard(ctx, letter.Key)
	_, cancelling := ib.Cancel(ctx, letter.Key)
	_, erasing := ib.Erase(ctx, letter.Key)
	_, forgetting := ib.Forget(ctx, letter.Event)

	for _, err := range []error{purging, discarding, cancelling, erasing, forgetting, ib.Resume(ctx, "billing")} {
		require.ErrorNames(t, err, "no row-level security policy allows DELETE", "CREATE POLICY")
	}

	n, err := ib.Requeue(ctx, letter.Key) // deletes nothing
	require.OK(t, err)
	require.Equal(t, "requeued", n, 1)

	runAdvice(t, db, forgetting)

	_, err = ib.Cancel(ctx, letter.Key)
	require.OK(t, err)

	n, err = ib.Purge(ctx, 0)
	require.OK(t, err)
	require.Equal(t, "purged", n, 1)
}

func TestAnOperatorWhoMayNotRecordResolutionsStillDiscards(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.PGX)

	owner := db.New(t)
	testdb.Bury(t, owner, "billing", "orders", errors.New("declined"), message.NewMessage("e1", nil), message.NewMessage("e2", nil))

	role, grant := newRole(t, db, "CREATE ROLE shop_service LOGIN; GRANT SELECT, UPDATE, DELETE ON inbox, inbox_payloads TO shop_service")
	logger := fixture.NewLog()

	ib := role.NewUnmigrated(t, inbox.WithLogger(logger))

	n, err := ib.Discard(t.Context(), testdb.Dead(t, ib)[0].Key)
	require.OK(t, err)
	require.Equal(t, "discarded", n, 1)

	logged := logger.Errors()
	require.Equal(t, "errors", len(logged), 1)
	require.ErrorNames(t, logged[0].Err, "inbox_steps")

	grant("GRANT INSERT ON inbox_steps TO shop_service")

	_, err = ib.Discard(t.Context(), testdb.Dead(t, ib)[0].Key)
	require.OK(t, err)
	require.Equal(t, "resolutions after the grant", db.Count(t, "inbox_steps"), 1)
	require.Equal(t, "errors after the grant", len(logger.Errors()), 1)
}

func TestARoleThatMayNotInsertRecordsErasesARefusedEvent(t *testing.T) {
	t.Parallel()

	db := testdb.OpenWithEffects(t, testdb.PGX)
	owner := fixture.New(t, db, fixture.Consumer("billing"))
	role, grant := newRole(t, db, "CREATE ROLE shop_service LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA "+db.Schema+" TO shop_service")
	grant("REVOKE INSERT ON inbox FROM shop_service")

	log := fixture.NewLog()
	ib := role.NewUnmigrated(t, inbox.WithLogger(log))

	refuseAndErase := func(id string) {
		require.ErrorIs(t, fixture.Handle(owner.Inbox, message.NewMessage(id, []byte("ann@payload")), func(ctx context.Context) error {
			_, err := inbox.Once(ctx, "charge", func(context.Context) ([]byte, error) { return []byte("ann@result"), nil })

			return errors.Join(err, owner.Write(context.Background(), id))
		}), inbox.ErrRefused)
		require.Contains(t, db.Dump(t), "ann@payload", "ann@result")

		_, err := ib.Erase(t.Context(), testdb.Dead(t, ib)[0].Key)
		require.OK(t, err)
		require.Lacks(t, db.Dump(t), "ann@")
	}

	refuseAndErase("e1")
	log.RequireOneWarning(t, "unrecorded-erasure")

	grant("GRANT INSERT ON inbox TO shop_service")
	refuseAndErase("e2")
	log.RequireOneWarning(t, "unrecorded-erasure")
	require.OK(t, owner.Handle("e2", func(context.Context) error { return errors.New("the erased event has run") }))
}
