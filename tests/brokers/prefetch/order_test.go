package prefetch_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// ordered makes each event note how many effects of its key its handler has seen, and expects n events of each key.
func (w *work) ordered(keys, n int) {
	w.Helper()

	effects := w.db.Table("effects")
	w.db.Exec(w, "ALTER TABLE "+effects+" ADD COLUMN tx bigint DEFAULT txid_current()")
	w.insert = "INSERT INTO " + effects + ` (event, note) SELECT $1::text, count(*) FROM ` + effects +
		` WHERE split_part(event, '-', 1) = split_part($1::text, '-', 1)`

	w.expectKeys(keys, n)
}

func (w *work) requireOrder() {
	w.Helper()

	count := "SELECT count(*) FROM " + w.db.Table("effects")
	for done := 0; done < len(w.ids); done = w.db.Int(w, count) {
		require.Eventually(w, fmt.Sprintf("more than %d of %d are done", done, len(w.ids)), func() bool { return w.db.Int(w, count) > done })
	}

	w.requireOnce()
	require.Equal(w, "effects that came too early or too late", w.db.Int(w, count+" WHERE note <> split_part(event, '-', 2)"), 0)
}

// failCommits makes some commits fail.
func (w *work) failCommits() {
	w.Helper()

	fail := w.db.Table("fail")
	w.db.Exec(w, "CREATE FUNCTION "+fail+`() RETURNS trigger LANGUAGE plpgsql AS
		'BEGIN IF random() < 0.005 THEN RAISE EXCEPTION ''the commit fails''; END IF; RETURN NULL; END'`)
	w.db.Exec(w, "CREATE CONSTRAINT TRIGGER fail AFTER INSERT ON "+w.db.Table("effects")+
		" DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION "+fail+"()")
}

func sometimes(*message.Message) error {
	switch rand.IntN(200) {
	case 0:
		return errFails
	case 1:
		panic("it fails")
	default:
		return nil
	}
}

func TestTheEffectsOfAKeyAreInOrderThoughItsMessagesShareTransactions(t *testing.T) {
	t.Parallel()

	t.Run("while handlers and commits fail", func(t *testing.T) {
		t.Parallel()
		onEach(t, func(t *testing.T, r *route) {
			w := newWork(t, inbox.WithBatching(64))
			w.ordered(4, 250)
			w.failCommits()
			r.publish(w.ids...)
			r.start(w, options{prefetch: 64, ordered: true}, sometimes)
			w.requireOrder()

			if w.db.Int(t, "SELECT count(DISTINCT (tx, split_part(event, '-', 1))) FROM "+w.db.Table("effects")) == len(w.ids) {
				t.Error("no transaction has several messages of a key")
			}
		})
	})

	t.Run("while partitions move and services stop", func(t *testing.T) {
		t.Parallel()

		const partitions = 4

		each := 300
		if running.All() {
			each = 1000
		}

		tp := sharedTopic(t, partitions, nil)
		w := newWork(t, inbox.WithBatching(64))
		w.ordered(partitions, each)
		tp.spread(partitions, w.ids...)

		r := &route{broker: "kafka", addr: servers.Addr(t, "kafka"), topic: tp.name}
		join := func() (leave func()) {
			return r.start(w, options{prefetch: 64, ordered: true}, func(msg *message.Message) error {
				time.Sleep(time.Millisecond)

				return sometimes(msg)
			})
		}

		leave := join()

		for w.doneCount() < len(w.ids)*3/4 {
			next := join()
			w.awaitDoneCount(min(len(w.ids), w.doneCount()+100))
			leave()

			leave = next
		}

		w.requireOrder()
	})

	t.Run("when the process is killed", func(t *testing.T) {
		t.Parallel()
		onEach(t, func(t *testing.T, r *route) {
			w := newWork(t, inbox.WithBatching(32))
			w.ordered(4, 100)

			for batch := range slices.Chunk(w.ids, len(w.ids)/3+1) { // newer messages await each successor
				r.publish(batch...)
				r.kill(w, child{KillAfter: 50, Ordered: true})
			}

			r.start(w, options{prefetch: 32, ordered: true, mortal: true}, nil)
			w.requireOrder()
		})
	})
}
