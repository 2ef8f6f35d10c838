package pages_test

// One statement records several failures, so neighbouring dead letters often share their DeadAt.

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// withBursts returns a console with one group of 1,200 dead letters. Letters 976 to 1,025, from the newest, share their DeadAt.
func withBursts(t *testing.T) (http.Handler, *testdb.DB) {
	t.Helper()

	handler, db := withDeadLetters(t, 1200)
	db.Exec(t, `UPDATE `+db.Table("inbox_payloads")+` SET last_error = 'timeout'`)
	db.Exec(t, `UPDATE `+db.Table("inbox_payloads")+` SET dead_at = (SELECT dead_at FROM `+db.Table("inbox_payloads")+` WHERE key = md5('1000')::uuid)
		WHERE key IN (SELECT md5(i::text)::uuid FROM generate_series(976, 1025) AS i)`)

	return handler, db
}

// Reports: sidekiq 530, awa 160.
func TestEachDeadLetterIsOnOnePage(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	handler, db := withBursts(t)
	first := get(handler, "dead")
	second := follow(t, handler, first, olderPage)
	require.Equal(t, "the pages' counts", findAll(first+second, groupSizes), []string{"1,025", "175"})

	require.Equal(t, "the result", submit(t, handler, "discard", formOf(second, "discard")), "dead?discarded=175")
	require.Equal(t, "letters of the first page that are left", db.Int(t, `SELECT count(*) FROM `+db.Table("inbox_payloads")+`
		WHERE key IN (SELECT md5(i::text)::uuid FROM generate_series(1, 1025) AS i)`), 1025)
}

func TestAFormThatIsSubmittedTwiceChangesNothingMore(t *testing.T) {
	t.Parallel()

	if !servers.Included(t, "postgres") {
		return
	}

	for action, done := range map[string]string{"discard": "discarded", "requeue": "requeued"} {
		t.Run(action, func(t *testing.T) {
			t.Parallel()

			handler, _ := withBursts(t)
			form := formOf(get(handler, "dead"), action)
			sameOfAnotherPage := formOf(get(handler, "dead"), action)

			for range 2 {
				require.Equal(t, "the result", submit(t, handler, action, form), "dead?"+done+"=1025")
			}

			submitOutdated(t, handler, action, sameOfAnotherPage)
			require.Equal(t, "letters that are left", findAll(get(handler, "dead"), groupSizes), []string{"175"})
		})
	}
}

// site is a console and its inbox.
type site struct {
	http.Handler

	ib *inbox.Inbox
}

func anybody(*http.Request) bool { return true }

func open(t *testing.T, ib *inbox.Inbox, opts ...console.Option) site {
	t.Helper()

	handler, err := console.New(ib, opts...)
	require.OK(t, err)

	return site{handler, ib}
}

// newSite returns a console of the consumer billing, whose users may decide and erase.
func newSite(t *testing.T, db *testdb.DB) site {
	t.Helper()

	ib := fixture.New(t, db, fixture.Consumer("billing"), fixture.Source("orders")).Inbox

	return open(t, ib, console.WithAuthorize(anybody), console.WithAuthorizeErase(anybody))
}

func (s site) bury(t *testing.T, ids ...string) {
	t.Helper()

	for _, id := range ids {
		testdb.Bury(t, s.ib, "billing", "orders", errors.New("declined"), message.NewMessage(id, nil))
	}
}

func (s site) deadIDs(t *testing.T) (ids []string) {
	t.Helper()

	for _, e := range testdb.Dead(t, s.ib) {
		ids = append(ids, e.Event.ID)
	}

	return slices.Sorted(slices.Values(ids))
}

func TestAGroupsForm(t *testing.T) {
	t.Parallel()

	began := time.Now().Add(-time.Hour).Truncate(time.Second)

	// withRange has two dead letters that are two minutes apart.
	withRange := func(t *testing.T, db *testdb.DB) site {
		s := newSite(t, db)
		s.bury(t, "first", "last")
		db.SetDeadAt(t, began, "first")
		db.SetDeadAt(t, began.Add(2*time.Minute), "last")

		return s
	}

	testdb.ForEachDialect(t, "leaves a letter that a slow transaction commits after the page was read", func(t *testing.T, db *testdb.DB) {
		s := withRange(t, db)
		form := formOf(get(s, "dead"), "discard")

		s.bury(t, "late")
		db.SetDeadAt(t, began.Add(time.Minute), "late")

		require.Equal(t, "the result", submit(t, s, "discard", form), "dead?discarded=2")
		require.Equal(t, "dead letters", s.deadIDs(t), []string{"late"})
	})

	testdb.ForEachDialect(t, "is refused if a letter has failed again", func(t *testing.T, db *testdb.DB) {
		s := withRange(t, db)
		form := formOf(get(s, "dead"), "discard")

		db.SetDeadAt(t, began.Add(3*time.Minute), "first")

		require.Equal(t, "the links", submitOutdated(t, s, "discard", form), []string{keyOf("first").String()})
		require.Equal(t, "dead letters", s.deadIDs(t), []string{"first", "last"})
	})
}

func TestTheFormOfAnErasureNamesItsCollisionLetters(t *testing.T) {
	t.Parallel()

	for _, path := range []string{"event?id=e1&consumer=billing&source=orders", "search?payload=the+first"} {
		testdb.ForEachDialect(t, "on "+path, func(t *testing.T, db *testdb.DB) {
			s := newSite(t, db)
			testdb.Bury(t, s.ib, "billing", "orders", errors.New("declined"), message.NewMessage("e1", []byte("the first order")))

			orders := fixture.Serve(t, s.ib, func(*message.Message) error { return nil }, inbox.WithoutOrder(), inbox.WithCollisionDeadLetters())

			named := func() []string {
				first, _, _ := strings.Cut(get(s, path), "</article>") // an event's letters follow it, with their own forms
				form := findAll(first, `(?s)action="erase">(.*?)</form>`)
				require.Equal(t, "forms", len(form), 1)

				return slices.Sorted(slices.Values(findAll(form[0], `>(e1#\w+)<`)))
			}

			require.Equal(t, "letters without a collision", named(), nil)

			for i := range 2 {
				orders.Deliver(t, message.NewMessage("e1", fmt.Appendf(nil, "order %d", i)))
			}

			testdb.AwaitDead(t, s.ib, 3)
			require.Equal(t, "the named letters", named(), s.deadIDs(t)[1:]) // after e1

			submit(t, s, "erase", formOf(get(s, path), "erase"))
			require.Equal(t, "dead letters", s.deadIDs(t), nil)
		})
	}
}
