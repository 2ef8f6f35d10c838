package archive_test

import (
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"gocloud.dev/blob"
	"gocloud.dev/blob/fileblob"
	"gocloud.dev/blob/memblob"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/archive"
)

var noon = time.Date(2026, time.December, 9, 12, 0, 0, 0, time.UTC)

// processed is a ledger row of an event whose id carries no time.
func processed(consumer, source, id string, at time.Time) inbox.Entry {
	ev := inbox.Event{Consumer: consumer, Source: source, ID: id, Type: "order_placed"}

	return inbox.Entry{
		Key: inbox.KeyOf(ev), Event: ev, State: inbox.StateProcessed,
		ReceivedAt: at, ProcessedAt: at.Add(250 * time.Millisecond),
	}
}

// timed is a ledger row of an event whose key has its time.
func timed(consumer, source, id string, at time.Time) inbox.Entry {
	e := processed(consumer, source, id, at.Add(time.Minute))
	e.Event.Time = at
	e.Key = inbox.KeyOf(e.Event)

	return e
}

func dead(consumer, source, id string, at time.Time, msg *message.Message) inbox.Entry {
	e := processed(consumer, source, id, at)
	e.State, e.ProcessedAt, e.DeadAt = inbox.StateDead, time.Time{}, at.Add(time.Hour)
	e.Topic, e.Attempts, e.LastError, e.Message = "orders", 20, "no such customer", msg

	return e
}

func many(n int, at time.Time) []inbox.Entry {
	rows := make([]inbox.Entry, n)
	for i := range rows {
		rows[i] = processed("billing", "orders", fmt.Sprint(at.UnixMilli(), "-", i), at.Add(time.Duration(i)*time.Millisecond))
	}

	return rows
}

// eachBucket runs a test in memory and on a folder.
func eachBucket(t *testing.T, test func(t *testing.T, bucket *blob.Bucket)) {
	t.Run("memory", func(t *testing.T) {
		t.Parallel()
		test(t, inMemory(t))
	})

	t.Run("folder", func(t *testing.T) {
		t.Parallel()
		test(t, inFolder(t, t.TempDir()))
	})
}

func inMemory(t *testing.T) *blob.Bucket {
	t.Helper()

	return closing(t, memblob.OpenBucket(nil))
}

func inFolder(t testing.TB, dir string) *blob.Bucket {
	t.Helper()

	bucket, err := fileblob.OpenBucket(dir, &fileblob.Options{NoTempDir: true})
	noError(t, err)

	return closing(t, bucket)
}

func closing(t testing.TB, bucket *blob.Bucket) *blob.Bucket {
	t.Helper()
	t.Cleanup(func() { noError(t, bucket.Close()) })

	return bucket
}

func archiveIn(t *testing.T, bucket *blob.Bucket, opts ...archive.Option) *archive.Archive {
	t.Helper()

	a, err := archive.New(bucket, opts...)
	noError(t, err)

	return a
}

// archived is an archive in memory that has each of some batches in an object of its own.
func archived(t *testing.T, batches ...[]inbox.Entry) (*archive.Archive, *blob.Bucket) {
	t.Helper()

	bucket := inMemory(t)
	a := archiveIn(t, bucket)

	for _, rows := range batches {
		noError(t, a.Write(t.Context(), rows))
	}

	return a, bucket
}

// found is what a search gives, with its errors, in the order of keys.
func found(t *testing.T, a *archive.Archive, q archive.Query) (rows []inbox.Entry, errs []error) {
	t.Helper()

	for e, err := range a.Search(t.Context(), q) {
		if err != nil {
			errs = append(errs, err)
		} else {
			rows = append(rows, e)
		}
	}

	sortRows(rows)

	return rows, errs
}

func sortRows(rows []inbox.Entry) {
	slices.SortFunc(rows, func(a, b inbox.Entry) int {
		return cmp.Or(slices.Compare(a.Key[:], b.Key[:]), cmp.Compare(a.State, b.State), a.ProcessedAt.Compare(b.ProcessedAt), a.DeadAt.Compare(b.DeadAt))
	})
}

// requireFound fails unless a search gives exactly these rows.
func requireFound(t *testing.T, a *archive.Archive, q archive.Query, want ...inbox.Entry) {
	t.Helper()

	got, errs := found(t, a, q)
	if len(errs) > 0 {
		t.Fatalf("search failed: %v", errs)
	}

	want = slices.Clone(want)
	sortRows(want)

	if len(got) != len(want) {
		t.Fatalf("%d rows, want %d:\ngot  %v\nwant %v", len(got), len(want), names(got), names(want))
	}

	for i := range got {
		requireEqual(t, got[i], want[i])
	}
}

// requireEqual compares what a row says. A payload that is nil comes back empty.
func requireEqual(t *testing.T, got, want inbox.Entry) {
	t.Helper()

	if g, w := describe(got), describe(want); g != w {
		t.Fatalf("row came back as\n%s\nwant\n%s", g, w)
	}
}

func describe(e inbox.Entry) string {
	msg := "no message"
	if e.Message != nil {
		msg = fmt.Sprintf("%q %q %q", e.Message.UUID, e.Message.Metadata, e.Message.Payload)
	}

	msg += fmt.Sprint(e.Resolution, e.Erasure)

	at := func(t time.Time) string {
		if t.IsZero() {
			return "never"
		}

		return fmt.Sprint(t.Unix(), ".", t.Nanosecond())
	}

	return fmt.Sprintf("%s %q %q %q %q %s %q %q %s %s %d %t %q %s %s %s", e.Key, e.Event.Consumer, e.Event.Source, e.Event.ID, e.Event.Type,
		at(e.Event.Time), e.State, e.Topic, at(e.ReceivedAt), at(e.ProcessedAt), e.Attempts, e.Rejected, e.LastError, at(e.NextAttemptAt), at(e.DeadAt), msg)
}

func names(rows []inbox.Entry) (ids []string) {
	for _, e := range rows {
		ids = append(ids, fmt.Sprintf("%s/%s/%s/%s", e.Event.Consumer, e.Event.Source, e.Event.ID, e.State))
	}

	return ids
}

// objects lists the keys in a bucket.
func objects(t *testing.T, bucket *blob.Bucket) (keys []string) {
	t.Helper()

	for list := bucket.List(nil); ; {
		o, err := list.Next(t.Context())
		if errors.Is(err, io.EOF) {
			return keys
		}

		noError(t, err)

		keys = append(keys, o.Key)
	}
}

// unpacked is the text of an object.
func unpacked(t *testing.T, bucket *blob.Bucket, key string) string {
	t.Helper()

	r, err := bucket.NewReader(t.Context(), key, nil)
	noError(t, err)

	defer func() { noError(t, r.Close()) }()

	plain, err := gzip.NewReader(r)
	noError(t, err)
	text, err := io.ReadAll(plain)
	noError(t, err)

	return string(text)
}

// packed writes an object by hand. The last of the lines has no end.
func packed(t *testing.T, bucket *blob.Bucket, key string, lines ...string) {
	t.Helper()

	var b strings.Builder

	w := gzip.NewWriter(&b)
	_, err := io.WriteString(w, strings.Join(lines, "\n"))
	noError(t, err)
	noError(t, w.Close())
	noError(t, bucket.WriteAll(context.Background(), key, []byte(b.String()), nil))
}

func noError(t testing.TB, err error) {
	t.Helper()

	if err != nil {
		t.Fatal(err)
	}
}

// requireNames fails unless an error has all the words.
func requireNames(t *testing.T, err error, words ...string) {
	t.Helper()

	if err == nil {
		t.Fatalf("no error, want one that names %q", words)
	}

	for _, word := range words {
		if !strings.Contains(err.Error(), word) {
			t.Errorf("error does not name %q: %s", word, err)
		}
	}
}
