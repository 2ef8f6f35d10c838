package erasure_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/console"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const backlog = 100_000

// addBacklog stores messages of another consumer on PostgreSQL.
func addBacklog(t testing.TB, db *testdb.DB, messages int) {
	t.Helper()

	db.Exec(t, `INSERT INTO `+db.Table("inbox")+` (key, consumer, source, event_id, event_type)
		SELECT md5(i::text)::uuid, 'mailer', 'orders', 'event-' || i, '' FROM generate_series(1, $1::int) AS i`, messages)
	db.Exec(t, `INSERT INTO `+db.Table("inbox_payloads")+` (key, queue, due_at, attempts, message)
		SELECT md5(i::text)::uuid, md5('')::uuid, now(), 0, '' FROM generate_series(1, $1::int) AS i`, messages)
	db.Exec(t, "ANALYZE "+db.Table("inbox")+", "+db.Table("inbox_payloads"))
}

// BenchmarkBesideABacklog erases events and opens their pages, beside 100,000 stored messages.
func BenchmarkBesideABacklog(b *testing.B) {
	s := newService(b, testdb.OpenWithEffects(b, testdb.PGX))
	addBacklog(b, s.DB, backlog)

	anybody := func(*http.Request) bool { return true }
	site, err := console.New(s.Inbox, console.WithAuthorize(anybody), console.WithAuthorizeErase(anybody))
	require.OK(b, err)

	events := 0

	for state, end := range map[string]ending{"handled": succeed, "refused": s.refuse} {
		for tool, use := range map[string]func(key inbox.Key){
			"Erase": func(key inbox.Key) { ways["Erase"](s, key) },
			"page": func(key inbox.Key) {
				site.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/event?id="+key.String(), nil))
			},
		} {
			b.Run(state+"/"+tool, func(b *testing.B) {
				for b.Loop() {
					b.StopTimer()

					events++
					msg := messageOf(ann)
					msg.UUID = fmt.Sprint("e", events)
					s.event.ID = msg.UUID
					_ = s.deliver(msg, end)

					b.StartTimer()
					use(s.key())
				}
			})
		}
	}
}

// BenchmarkPurge purges 100,000 records that each have a step. It needs -benchtime 1x.
func BenchmarkPurge(b *testing.B) {
	for _, engine := range []testdb.Engine{testdb.PGX, testdb.MySQL, testdb.SQLite} {
		b.Run(engine.Name, func(b *testing.B) {
			s := newService(b, testdb.OpenWithEffects(b, engine))

			_, err := s.Inbox.Import(b.Context(), func(yield func(inbox.Event, error) bool) {
				for n := 0; n < backlog && yield(inbox.Event{Consumer: "billing", ID: fmt.Sprint(n)}, nil); n++ {
				}
			})
			require.OK(b, err)

			madeAt := map[bool]string{true: "0", false: "'2025-01-01'"}[engine.Dialect == inbox.SQLite]
			s.Exec(b, "INSERT INTO "+s.Table("inbox_steps")+" SELECT l.key, 'charge', 'receipt', "+madeAt+" FROM "+s.Table("inbox")+" AS l")
			b.ResetTimer()

			n, err := s.Inbox.Purge(b.Context(), time.Duration(0))
			require.OK(b, err)
			require.Equal(b, "purged", n, backlog)
		})
	}
}
