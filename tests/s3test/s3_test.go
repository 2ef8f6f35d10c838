//go:build linux

package s3test

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"go.uber.org/goleak"
	_ "gocloud.dev/blob/s3blob"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/archive"
)

func TestMain(m *testing.M) {
	err := errors.Join(buildServer(),
		os.Setenv("AWS_ACCESS_KEY_ID", accessKey), os.Setenv("AWS_SECRET_ACCESS_KEY", secretKey), os.Setenv("AWS_EC2_METADATA_DISABLED", "true"))
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}

	goleak.VerifyTestMain(m)
}

var noon = time.Date(2026, time.December, 9, 12, 0, 0, 0, time.UTC)

// bucket is an archive of its own on a server of its own.
type bucket struct {
	*archive.Archive

	server *server
	proxy  *proxy
}

func newBucket(t *testing.T) bucket {
	t.Helper()

	s := newServer(t)
	p := newProxy(t, s)
	makeBucket(t, p.url, "events")

	a, err := archive.Open(t.Context(), bucketURL(p.url, "events"), archive.WithCompression(1))
	noError(t, err)
	t.Cleanup(func() { noError(t, a.Close()) })

	return bucket{a, s, p}
}

func bucketURL(endpoint, name string) string {
	return "s3://" + name + "?region=" + region + "&use_path_style=true&endpoint=" + url.QueryEscape(endpoint)
}

// small rows are sent in one request, large ones in several.
func small() []inbox.Entry { return letters(200, 1<<10) }
func large() []inbox.Entry { return letters(2, 9<<20) }

func letters(n, size int) []inbox.Entry {
	payload := make(message.Payload, size)
	_, _ = rand.Read(payload)

	rows := make([]inbox.Entry, n)
	for i := range rows {
		ev := inbox.Event{Consumer: "billing", Source: "orders", ID: fmt.Sprint(size, "-", i)}
		rows[i] = inbox.Entry{
			Key: inbox.KeyOf(ev), Event: ev, State: inbox.StateDead, ReceivedAt: noon, DeadAt: noon.Add(time.Hour),
			LastError: "no such customer", Message: message.NewMessage(ev.ID, payload),
		}
	}

	return rows
}

// requireEachOnce fails unless the archive has exactly these rows, with their payloads.
func (b bucket) requireEachOnce(t *testing.T, rows []inbox.Entry) {
	t.Helper()

	var got, want []string

	for e, err := range b.Search(t.Context(), archive.Query{}) {
		noError(t, err)

		got = append(got, describe(e))
	}

	for _, e := range rows {
		want = append(want, describe(e))
	}

	slices.Sort(got)
	slices.Sort(want)

	if !slices.Equal(got, want) {
		t.Fatalf("%d rows came back, want %d, the same", len(got), len(want))
	}
}

func describe(e inbox.Entry) string {
	return fmt.Sprintf("%s %s %s %s %s %q %x",
		e.Key, e.Event.ID, e.State, e.DeadAt, e.LastError, e.Message.UUID, sha256.Sum256(e.Message.Payload))
}

func TestRowsComeBack(t *testing.T) {
	t.Parallel()

	b, rows := newBucket(t), slices.Concat(small(), large())
	noError(t, b.Write(t.Context(), rows[:100]))
	noError(t, b.Write(t.Context(), rows[50:]))
	b.requireEachOnce(t, rows)

	n := 0
	for e, err := range b.Search(t.Context(), archive.Query{Consumer: "billing", Source: "orders", ID: rows[0].Event.ID}) {
		noError(t, err)

		if e.Key == rows[0].Key {
			n++
		}
	}

	if n != 1 {
		t.Errorf("%d rows of one event", n)
	}
}

// As Cloudflare, Backblaze and others do. go-cloud 3535
func TestServersThatRefuseChecksumsKeepRows(t *testing.T) {
	t.Parallel()

	b, rows := newBucket(t), slices.Concat(small(), large())
	b.proxy.breakWith(&fault{hits: summed, does: refuses})
	noError(t, b.Write(t.Context(), rows))
	b.requireEachOnce(t, rows)
}

// What a lookup costs does not grow with the archive.
func TestSearchForAnEventListsItsDayAndReadsItsObject(t *testing.T) {
	t.Parallel()

	b := newBucket(t)

	var wanted inbox.Entry

	for i := range 12 {
		row := letters(1, i)[0]
		row.Event.Time = noon.AddDate(0, -i*2, -i)
		row.Key = inbox.KeyOf(row.Event)
		noError(t, b.Write(t.Context(), []inbox.Entry{row}))

		if i == 7 {
			wanted = row
		}
	}

	lists := &fault{
		hits: func(r *http.Request) bool { return r.Method == http.MethodGet && r.URL.Query().Has("list-type") },
		does: func(w http.ResponseWriter, r *http.Request, forward http.Handler) { forward.ServeHTTP(w, r) },
	}
	reads := &fault{hits: downloads, does: lists.does}

	for what, c := range map[string]struct {
		requests *fault
		want     int64
	}{
		"lists": {lists, 4}, // everything, the year, the month, the day
		"reads": {reads, 1},
	} {
		b.proxy.breakWith(c.requests)

		for e, err := range b.Search(t.Context(), archive.Query{Keys: []inbox.Key{wanted.Key}}) {
			noError(t, err)

			if e.Key != wanted.Key {
				t.Errorf("found %s", e.Event)
			}
		}

		if got := c.requests.seen.Load(); got != c.want {
			t.Errorf("%d %s, want %d", got, what, c.want)
		}
	}
}

func TestUploadThatFails(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		rows func() []inbox.Entry
		hits func(r *http.Request) bool
		does func(w http.ResponseWriter, r *http.Request, forward http.Handler)
	}{
		"a server out of order":                     {small, uploads, fails},
		"a server that dies half-way":               {small, uploads, dies},
		"a server out of order at the second part":  {large, secondParts, fails},
		"a server that dies within the second part": {large, secondParts, dies},
		"a server out of order at the end":          {large, completions, fails},
	} {
		t.Run(name+" leaves no object, and the rows can be written again", func(t *testing.T) {
			t.Parallel()

			b, rows := newBucket(t), c.rows()
			broken := &fault{hits: c.hits, does: c.does}
			b.proxy.breakWith(broken)

			err := b.Write(t.Context(), rows)
			requireNames(t, err, fmt.Sprintf("archive: writing %d rows", len(rows)), "2026/12/09/")

			if broken.seen.Load() == 0 {
				t.Fatal("the fault was not met")
			}

			b.proxy.heal()
			b.requireEachOnce(t, nil)
			noError(t, b.Write(t.Context(), rows))
			b.requireEachOnce(t, rows)
		})
	}

	for name, c := range map[string]struct {
		rows func() []inbox.Entry
		hits func(r *http.Request) bool
	}{
		"a server that hangs":                    {small, uploads},
		"a server that hangs at the second part": {large, secondParts},
		"a server that hangs at the end":         {large, completions},
	} {
		t.Run(name+" holds a write up no longer than its context", func(t *testing.T) {
			t.Parallel()

			b, rows := newBucket(t), c.rows()
			hanging := make(chan struct{}, 100)
			b.proxy.breakWith(&fault{hits: c.hits, does: func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
				hanging <- struct{}{}
				hangs(w, r, forward)
			}})

			ctx, cancel := context.WithCancelCause(t.Context())
			defer cancel(nil)

			failed := make(chan error, 1)
			go func() { failed <- b.Write(ctx, rows) }()

			<-hanging
			cancel(context.DeadlineExceeded)

			err := await(t, "the write to end", failed)
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("ended with %v", err)
			}

			b.proxy.heal()
			b.requireEachOnce(t, nil)
			noError(t, b.Write(t.Context(), rows))
			b.requireEachOnce(t, rows)
		})
	}

	for name, c := range map[string]struct {
		rows func() []inbox.Entry
		hits func(r *http.Request) bool
	}{
		"one request": {small, uploads},
		"the end":     {large, completions},
	} {
		t.Run("a lost answer to "+name+" is an error, and the rows are given once all the same", func(t *testing.T) {
			t.Parallel()

			b, rows := newBucket(t), c.rows()
			b.proxy.breakWith(&fault{hits: c.hits, does: losesTheAnswer})
			requireNames(t, b.Write(t.Context(), rows), "archive: writing")

			b.proxy.heal()
			b.requireEachOnce(t, rows) // it was written, which nobody knows
			noError(t, b.Write(t.Context(), rows))
			b.requireEachOnce(t, rows)
		})
	}
}

func TestServerKilledDuringAnUpload(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		rows func() []inbox.Entry
		hits func(r *http.Request) bool
	}{
		"in one request":  {small, uploads},
		"in several":      {large, secondParts},
		"completing them": {large, completions},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			b, rows := newBucket(t), c.rows()
			reached := make(chan struct{})
			b.proxy.breakWith(&fault{hits: c.hits, does: func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
				select {
				case <-reached: // tried again by the client: nobody is there
				default:
					b.server.kill()
					close(reached)
				}

				forward.ServeHTTP(w, r)
			}})

			requireNames(t, b.Write(t.Context(), rows), "archive: writing")
			b.proxy.heal()
			b.server.start(t)
			b.requireEachOnce(t, nil)
			noError(t, b.Write(t.Context(), rows))
			b.requireEachOnce(t, rows)
		})
	}
}

func TestDownloadThatBreaksOff(t *testing.T) {
	t.Parallel()

	b, rows := newBucket(t), small()
	noError(t, b.Write(t.Context(), rows))
	b.proxy.breakWith(&fault{hits: downloads, does: breaksOff})

	var last error
	for _, err := range b.Search(t.Context(), archive.Query{}) {
		last = err
	}

	requireNames(t, last, `archive: object "2026/12/09/`)
	b.proxy.heal()
	b.requireEachOnce(t, rows)
}

func TestBucketsThatCannotBeOpened(t *testing.T) {
	t.Parallel()

	p := newProxy(t, newServer(t))

	t.Run("one that is not there", func(t *testing.T) {
		t.Parallel()

		_, err := archive.Open(t.Context(), bucketURL(p.url, "nowhere"))
		requireNames(t, err, `archive: opening bucket "s3://nowhere"`, "no such bucket")
	})

	t.Run("one that nobody answers for", func(t *testing.T) {
		t.Parallel()

		_, err := archive.Open(t.Context(), bucketURL("http://127.0.0.1:1", "events"))
		requireNames(t, err, `archive: opening bucket "s3://events"`, "connection refused")
	})
}

func await[T any](t *testing.T, what string, ch <-chan T) T {
	t.Helper()

	select {
	case v := <-ch:
		return v
	case <-time.After(patience):
		t.Fatalf("waited in vain for %s", what)
		panic("unreachable")
	}
}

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

	if strings.Contains(err.Error(), secretKey) {
		t.Errorf("error shows credentials: %s", err)
	}
}
