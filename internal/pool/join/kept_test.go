package join

import (
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/watermill-inbox/inbox/internal/pool/fakedb"
)

func TestKeeperLimitsItsStatements(t *testing.T) {
	t.Parallel()

	k := newKeeper(newFixture(t).Pool)
	texts := make([]*text, maxKept+10)

	for i := range texts {
		texts[i] = k.textOf(insert + strconv.Itoa(i))
		k.take(t.Context(), texts[i], true).users.Done()
	}

	if len(k.kept) != maxKept {
		t.Errorf("%d statements are kept, want %d", len(k.kept), maxKept)
	}

	k.dropAll()
	runtime.KeepAlive(texts)
}

func TestKeeperTriesARefusedTextEverMoreRarely(t *testing.T) {
	t.Parallel()

	const try = "pool: prepare violation"

	f := newFixture(t)
	k := newKeeper(f.Pool)
	refused := k.textOf("violation")

	for range 7 {
		k.take(t.Context(), refused, true)
	}

	f.Expect(try, try, try)
}

func TestStatementOfAConnIsPreparedOnceInItsSession(t *testing.T) {
	t.Parallel()

	f := newFixture(t)

	conn, err := f.db.Conn(f.plain)
	f.ok(err)

	defer conn.Close()

	stmt, err := conn.PrepareContext(f.plain, insert)
	f.ok(err)

	defer stmt.Close()

	f.ok(exec(f.plain, preparedRunner{stmt}, ""))
	f.ok(exec(f.plain, preparedRunner{stmt}, ""))
	f.Expect("pool: prepare "+insert, "pool: execute "+insert, "pool: execute "+insert)
}

func TestStatementOfALoopIsDroppedWithoutAGarbageCollection(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		k := newKeeper(newFixture(t).Pool)
		looped := k.textOf(insert)

		k.notePrepare(looped)
		k.take(t.Context(), looped, true)
		k.take(t.Context(), looped, true).users.Done()

		<-time.After(minKeepTime)
		synctest.Wait()

		if k.share(looped) != nil {
			t.Error("the statement is still kept")
		}
	})
}

func TestPrepareWaitsBrieflyForAFullPool(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.Pool.SetMaxOpenConns(2)

		last, err := f.Pool.Conn(f.plain)
		f.ok(err)
		time.AfterFunc(fullPoolPatience/2, func() { _ = last.Close() })

		_, err = f.db.PrepareContext(f.plain, "violation") //nolint:sqlclosecheck // it fails
		f.is(err, fakedb.ErrViolation)
	})
}
