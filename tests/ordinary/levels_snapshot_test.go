package ordinary_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// Each event sums the movements of its own account, to which another session adds just before the event's BeginTx.
func TestLevelsInBatches(t *testing.T) {
	t.Parallel()

	for name, options := range map[string][]inbox.Option{
		"at the default level":           nil,
		"at a level that the user chose": {inbox.WithTxOptions(repeatableRead)},
	} {
		testdb.ForEach(t, mysql, "each transaction has its own snapshot "+name, func(t *testing.T, db *testdb.DB) {
			r, ib, log := newJoinedRepository(t, db, append(options, inbox.WithBatching(events))...)
			deposits := openOwnAccounts(t, r)

			deliverAll(t, ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				event := int(msg.Payload[0])
				account := 10 + 2*event

				return nil, runSteps(msg.Context(), r, r, deposits[event], meanwhile, begin, anyRow,
					fmt.Sprintf("SELECT balance FROM {accounts} WHERE id = %d FOR UPDATE", account),
					fmt.Sprintf("SELECT @n := sum(amount) FROM {movements} FORCE INDEX (by_account) WHERE account = %d", account),
					fmt.Sprintf("UPDATE {accounts} SET balance = @n WHERE id = %d", account), end)
			}))
			require.Equal(t, "right sums", db.Int(t, r.sql("SELECT count(*) FROM {accounts} WHERE balance = 15")), events)
			require.Equal(t, "warnings of SERIALIZABLE", len(log.Warnings(serializing)), 0)
		})
	}
}

// A request arrives between the two transactions of a handler, the second of which saves a sum.
func TestLevelsWhenRepeatableReadIsSet(t *testing.T) {
	t.Parallel()

	const (
		condition      = "every read that must be current uses FOR UPDATE"
		changeReadRows = "UPDATE {movements} SET amount = 20"
	)

	for _, page := range []string{"mysql.md", "warnings.md"} {
		text, err := os.ReadFile("../../docs/" + page)
		require.OK(t, err)

		plain := strings.ReplaceAll(string(text), "`", "")
		require.Equal(t, page+" states the condition", strings.Contains(plain, condition), true)
	}

	for name, c := range map[string]struct {
		sum  string
		want verdict
	}{
		"a locking read is current":          {sumOfFirst + " FOR UPDATE", right},
		"a plain read after a lock is old":   {sumOfFirst, wrong},
		"a subquery without its lock is old": {"SELECT (" + sumOfFirst + ") FROM {accounts} WHERE id = 1 FOR UPDATE", wrong},
		"a locking subquery is current":      {"SELECT (" + sumOfFirst + " FOR UPDATE) FROM {accounts} WHERE id = 1 FOR UPDATE", right},
	} {
		testdb.ForEach(t, mysql, name, func(t *testing.T, db *testdb.DB) {
			r, ib, log := newJoinedRepository(t, db,
				inbox.WithConsumerTxOptions("advised", repeatableRead), inbox.WithoutWarnings("outdated-snapshot"))
			web := newImpatientRepository(t, db)

			handler := levelCase{
				steps:   []string{begin, sumOfFirst, lockFirst, anyRow, end, meanwhile, begin, anyRow, lockFirst, c.sum, end},
				request: changeReadRows, isRight: sumIsSaved,
			}
			as := func(consumer string) verdict {
				return handler.judge(t, r, web, func(handle func(context.Context) error) error { return deliver(t, ib, consumer, handle) })
			}

			require.Equal(t, "at REPEATABLE READ", as("advised"), c.want)
			log.RequireWarnings(t)

			require.Equal(t, "the first event without a level", as("billing"), right)
			require.Equal(t, "the second event", as("billing"), blocks)
			log.RequireOneWarning(t, serializing)
		})
	}
}
