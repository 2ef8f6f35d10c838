package archive_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"gocloud.dev/blob"
	"gocloud.dev/blob/driver"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/archive"
)

func TestSearch(t *testing.T) {
	t.Parallel()

	const uuid7 = "019593aa-e469-703a-81ad-cfc661ae16da" // of 14 March 2025

	var (
		march    = time.Date(2025, time.March, 14, 0, 0, 0, 0, time.UTC)
		first    = processed("billing", "orders", "4711", noon)
		mailed   = processed("mailer", "orders", "4711", noon.Add(time.Second))
		returned = processed("billing", "returns", "4711", noon.Add(2*time.Second))
		later    = processed("billing", "orders", "4712", noon.AddDate(0, 0, 3))
		withTime = timed("billing", "orders", "0815", noon.AddDate(-1, 0, 0))
		ownTime  = processed("billing", "orders", uuid7, noon)
		sourced  = processed("billing", "", "no source", noon)
		odd      = processed("billing", "orders", "\xff\x00", noon)
	)

	odd.Event.ID = `\xff\x00` // what a ledger row shows of it

	rows := []inbox.Entry{first, mailed, returned, later, withTime, ownTime, sourced, odd}
	a, _ := archived(t, rows[:3], rows[3:6], rows[6:])

	for name, c := range map[string]struct {
		query archive.Query
		want  []inbox.Entry
	}{
		"everything":                        {archive.Query{}, rows},
		"a consumer":                        {archive.Query{Consumer: "mailer"}, []inbox.Entry{mailed}},
		"a source":                          {archive.Query{Source: "returns"}, []inbox.Entry{returned}},
		"an id":                             {archive.Query{ID: "4711"}, []inbox.Entry{first, mailed, returned}},
		"an id that carries its time":       {archive.Query{ID: uuid7}, []inbox.Entry{ownTime}},
		"an event":                          {archive.Query{Consumer: "billing", Source: "orders", ID: "4711"}, []inbox.Entry{first}},
		"an event with a time in its key":   {archive.Query{Consumer: "billing", Source: "orders", ID: "0815"}, []inbox.Entry{withTime}},
		"an event whose id carries a time":  {archive.Query{Consumer: "billing", Source: "orders", ID: uuid7}, []inbox.Entry{ownTime}},
		"an event of unprintable bytes":     {archive.Query{Consumer: "billing", Source: "orders", ID: "\xff\x00"}, []inbox.Entry{odd}},
		"an event that only looks the same": {archive.Query{Consumer: "billing", Source: "orders", ID: `\xff\x00`}, nil},
		"an event that never was":           {archive.Query{Consumer: "billing", Source: "orders", ID: "4713"}, nil},
		"keys":                              {archive.Query{Keys: []inbox.Key{later.Key, sourced.Key, {}}}, []inbox.Entry{later, sourced}},
		"keys with a time":                  {archive.Query{Keys: []inbox.Key{withTime.Key, ownTime.Key}}, []inbox.Entry{withTime, ownTime}},
		"keys of a consumer":                {archive.Query{Keys: []inbox.Key{first.Key, mailed.Key}, Consumer: "mailer"}, []inbox.Entry{mailed}},
		"a key and another event":           {archive.Query{Keys: []inbox.Key{first.Key}, Consumer: "billing", Source: "orders", ID: "4712"}, nil},
		"from a time":                       {archive.Query{From: later.ReceivedAt}, []inbox.Entry{later}},
		"up to a time, which is excluded":   {archive.Query{From: noon, To: mailed.ReceivedAt}, []inbox.Entry{first, sourced, odd}},
		"by the time of the event":          {archive.Query{From: march, To: march.AddDate(0, 0, 1)}, []inbox.Entry{ownTime}},
		"an event at another time":          {archive.Query{Consumer: "billing", Source: "orders", ID: "4711", From: noon.AddDate(0, 0, 1)}, nil},
		"in another time zone": {
			archive.Query{From: later.ReceivedAt.In(time.FixedZone("", 5*3600)), To: later.ReceivedAt.Add(time.Hour).In(time.FixedZone("", -5*3600))},
			[]inbox.Entry{later},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			requireFound(t, a, c.query, c.want...)
		})
	}

	t.Run("with the end before the beginning is an error", func(t *testing.T) {
		t.Parallel()

		_, errs := found(t, a, archive.Query{From: noon, To: noon.Add(-1)})
		requireNames(t, errors.Join(errs...), "Query.To", "is before From")
	})

	t.Run("ends when the caller has enough", func(t *testing.T) {
		t.Parallel()

		n := 0
		for _, err := range a.Search(t.Context(), archive.Query{}) {
			noError(t, err)

			n++

			break
		}

		if n != 1 {
			t.Errorf("%d rows", n)
		}
	})

	t.Run("ends with its context", func(t *testing.T) {
		t.Parallel()

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		var errs []error
		for _, err := range a.Search(ctx, archive.Query{}) {
			if err != nil {
				errs = append(errs, err)
			}

			cancel()
		}

		if len(errs) != 1 || !errors.Is(errs[0], context.Canceled) {
			t.Errorf("ended with %v", errs)
		}
	})
}

func TestRowsThatWereWrittenAgain(t *testing.T) {
	t.Parallel()

	row := processed("billing", "orders", "4711", noon)
	letter := dead("billing", "orders", "4711", noon, message.NewMessage("uuid", nil))

	again := row
	again.ProcessedAt = row.ProcessedAt.AddDate(0, 6, 0)

	t.Run("are given once", func(t *testing.T) {
		t.Parallel()

		// Across a month's, a year's and a wider object, and after others of the day.
		a, _ := archived(t,
			[]inbox.Entry{row}, many(10, noon.Add(time.Hour)), []inbox.Entry{row, row},
			append(many(2, noon.AddDate(0, 0, 9)), row), append(many(2, noon.AddDate(0, -9, 0)), row), append(many(2, noon.AddDate(-1, 0, 0)), row))
		requireFound(t, a, archive.Query{ID: "4711"}, row)
	})

	t.Run("are told apart from an event that was processed again after the retention", func(t *testing.T) {
		t.Parallel()

		a, _ := archived(t, []inbox.Entry{row}, []inbox.Entry{again})
		requireFound(t, a, archive.Query{Keys: []inbox.Key{row.Key}}, row, again)
	})

	t.Run("are told apart from a dead letter that was requeued and died again", func(t *testing.T) {
		t.Parallel()

		later := letter
		later.DeadAt = letter.DeadAt.Add(time.Hour)

		a, _ := archived(t, []inbox.Entry{letter}, []inbox.Entry{later})
		requireFound(t, a, archive.Query{Keys: []inbox.Key{letter.Key}}, letter, later)
	})

	t.Run("are told apart from a dead letter of the same event", func(t *testing.T) {
		t.Parallel()

		a, _ := archived(t, []inbox.Entry{letter}, []inbox.Entry{row}, []inbox.Entry{letter})
		requireFound(t, a, archive.Query{Keys: []inbox.Key{row.Key}}, row, letter)
	})
}

func TestAnObjectThatIsDeletedDuringASearchIsNoError(t *testing.T) {
	t.Parallel()

	a, bucket := archived(t, many(1, noon), many(1, noon.Add(time.Hour)))
	rows := 0

	for _, err := range a.Search(t.Context(), archive.Query{}) {
		noError(t, err)

		if rows++; rows == 1 {
			noError(t, bucket.Delete(t.Context(), objects(t, bucket)[1]))
		}
	}

	if rows != 1 {
		t.Errorf("%d rows, want 1", rows)
	}
}

// errClosedByServer is the error of an HTTP client whose server closes the connection.
var errClosedByServer = &url.Error{Op: "Get", URL: "bucket", Err: io.EOF}

// cutOff is a bucket whose server closes the connection before it answers a listing.
type cutOff struct{ driver.Bucket }

func (cutOff) ListPaged(context.Context, *driver.ListOptions) (*driver.ListPage, error) {
	return nil, errClosedByServer
}

func (cutOff) Close() error { return nil }

func TestAListingThatIsCutOffIsAnError(t *testing.T) {
	t.Parallel()

	_, errs := found(t, archiveIn(t, closing(t, blob.NewBucket(cutOff{}))), archive.Query{})
	if len(errs) != 1 {
		t.Fatalf("got the errors %v, want one error", errs)
	}

	requireNames(t, errs[0], "listing", "EOF")
}

// brokenDownload is a bucket with one object, whose server closes the connection after some bytes.
type brokenDownload struct {
	driver.Bucket

	sent []byte
}

func (brokenDownload) ListPaged(context.Context, *driver.ListOptions) (*driver.ListPage, error) {
	return &driver.ListPage{Objects: []*driver.ListObject{{Key: "20261209T120000.000Z-20261209T130000.000Z-A.jsonl.gz"}}}, nil
}

func (b brokenDownload) NewRangeReader(context.Context, string, int64, int64, *driver.ReaderOptions) (driver.Reader, error) {
	return download{io.NopCloser(io.MultiReader(bytes.NewReader(b.sent), iotest.ErrReader(errClosedByServer)))}, nil
}

func (brokenDownload) Close() error { return nil }

type download struct{ io.ReadCloser }

func (download) Attributes() *driver.ReaderAttributes { return &driver.ReaderAttributes{} }
func (download) As(any) bool                          { return false }

func TestADownloadThatIsCutOffAnywhereIsAnError(t *testing.T) {
	t.Parallel()

	whole := objectOf(t, many(5, noon))

	for length := range whole {
		a := archiveIn(t, closing(t, blob.NewBucket(brokenDownload{sent: whole[:length]})))

		rows, errs := found(t, a, archive.Query{})
		if len(errs) != 1 {
			t.Fatalf("%d of %d bytes gave %d rows and the errors %v, want one error", length, len(whole), len(rows), errs)
		}

		requireNames(t, errs[0], "A.jsonl.gz", "EOF")
	}
}

func TestDamagedObjects(t *testing.T) {
	t.Parallel()

	const name = "2026/12/09/20261209T120000.000Z-20261209T120000.000Z-"

	intact := processed("billing", "orders", "intact", noon)
	header := `{"format":"inbox-archive","version":1}`
	line := `{"key":"` + processed("billing", "orders", "x", noon).Key.String() + `","state":"processed","id":"x"`

	for what, c := range map[string]struct {
		lines []string
		want  string // … stands for words that depend on the version of Go
	}{
		"a newer version":       {[]string{`{"format":"inbox-archive","version":2}`, line + "}"}, "version 2, but this library reads versions up to 1"},
		"no version":            {[]string{`{"format":"inbox-archive"}`, line + "}"}, "version 0"},
		"another format":        {[]string{`{"format":"something"}`}, "not an inbox archive"},
		"no header":             {[]string{line + "}"}, "not an inbox archive"},
		"no JSON":               {[]string{header, "no JSON"}, "line 2: invalid character"},
		"half a line":           {[]string{header, line}, "line 2: unexpected end of JSON input"},
		"no key":                {[]string{header, `{"state":"processed"}`}, "line 2: inbox: not a key"},
		"odd base64":            {[]string{header, line + `,"type":{"base64":"?"}}`}, "line 2: …illegal base64"},
		"neither text nor so":   {[]string{header, line + `,"type":{}}`}, "line 2: neither a string nor"},
		"no time":               {[]string{header, line + `,"received_at":"noon"}`}, "line 2: parsing time"},
		"header in the middle":  {[]string{header, `{"format":"inbox-archive","version":9}`}, "version 9"},
		"odd base64 of a key":   {[]string{header, line + `,"message":{"metadata_base64":{"?":""}}}`}, "line 2: metadata key"},
		"something empty":       {[]string{""}, "line 1: unexpected end of JSON input"},
		"something very long":   {[]string{strings.Repeat("x", 1<<20)}, "line 1: invalid character"},
		"long line without end": {[]string{header, line + `,"type":"` + strings.Repeat("x", 1<<20)}, "line 2: invalid character"},
	} {
		t.Run(what+" is an error that names the object", func(t *testing.T) {
			t.Parallel()

			a, bucket := archived(t, []inbox.Entry{intact})
			packed(t, bucket, name+"A.jsonl.gz", append(c.lines, "")...)

			rows, errs := found(t, a, archive.Query{})
			requireNames(t, errors.Join(errs...), `archive: object "`+name+`A.jsonl.gz": `)
			requireNames(t, errors.Join(errs...), strings.Split(c.want, "…")...)

			if len(rows) != 1 || len(errs) != 1 {
				t.Errorf("rows %v, errors %v", names(rows), errs)
			}
		})
	}

	t.Run("a last line without its end is an error", func(t *testing.T) {
		t.Parallel()

		a, bucket := archived(t, []inbox.Entry{intact})
		packed(t, bucket, name+"A.jsonl.gz", header, line+"}")

		for _, q := range []archive.Query{{}, {Keys: []inbox.Key{intact.Key}}} {
			rows, errs := found(t, a, q)
			requireNames(t, errors.Join(errs...), name+"A.jsonl.gz", "line 2: unexpected EOF")

			if len(rows) != 1 {
				t.Errorf("rows %v", names(rows))
			}
		}
	})

	t.Run("an object cut off anywhere is an error, and the others are read", func(t *testing.T) {
		t.Parallel()

		whole := objectOf(t, many(5, noon))
		a, bucket := archived(t, []inbox.Entry{intact})

		for length := range whole {
			noError(t, bucket.WriteAll(t.Context(), name+"A.jsonl.gz", whole[:length], nil))

			rows, errs := found(t, a, archive.Query{})
			requireNames(t, errors.Join(errs...), name+"A.jsonl.gz", "EOF")
			requireIntact(t, rows, intact)
		}
	})

	t.Run("a flipped bit is an error, unless it means nothing", func(t *testing.T) {
		t.Parallel()

		whole := objectOf(t, many(5, noon))
		a, bucket := archived(t, []inbox.Entry{intact})

		for i := range whole {
			broken := append([]byte(nil), whole...)
			broken[i] ^= 1 << (i % 8)
			noError(t, bucket.WriteAll(t.Context(), name+"A.jsonl.gz", broken, nil))

			if rows, errs := found(t, a, archive.Query{}); len(errs) > 0 {
				requireNames(t, errors.Join(errs...), name+"A.jsonl.gz")
				requireIntact(t, rows, intact)
			} else {
				requireFound(t, a, archive.Query{}, append(many(5, noon), intact)...)
			}
		}
	})

	t.Run("what has another name is not read", func(t *testing.T) {
		t.Parallel()

		a, bucket := archived(t, []inbox.Entry{intact})
		for _, key := range []string{
			"README", "x.jsonl.gz", "2026/12/09/x.jsonl.gz", name + "A.jsonl.gz.18cf.tmp", "2026/12/09/a-b-c.jsonl.gz", "2026/13/01/" + name[11:] + "A.jsonl.gz",
			"2026/12/09/more/" + name[11:] + "A.jsonl.gz", "backup/2026/12/09/" + name[11:] + "A.jsonl.gz",
		} {
			noError(t, bucket.WriteAll(t.Context(), key, []byte("rubbish"), nil))
		}

		requireFound(t, a, archive.Query{}, intact)
	})
}

// objectOf returns the bytes of an object with these rows.
func objectOf(t *testing.T, rows []inbox.Entry) []byte {
	t.Helper()

	_, bucket := archived(t, rows)
	whole, err := bucket.ReadAll(t.Context(), objects(t, bucket)[0])
	noError(t, err)

	return whole
}

func requireIntact(t *testing.T, rows []inbox.Entry, intact inbox.Entry) {
	t.Helper()

	if !slices.ContainsFunc(rows, func(e inbox.Entry) bool { return e.Key == intact.Key }) {
		t.Fatal("the other object was not read")
	}
}
