package archive_test

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"gocloud.dev/blob"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/archive"
)

func TestArchive(t *testing.T) {
	t.Parallel()

	t.Run("gives back every row and every byte", func(t *testing.T) {
		t.Parallel()
		eachBucket(t, func(t *testing.T, bucket *blob.Bucket) {
			msg := message.NewMessage("\xff\x00uuid", message.Payload("\x00\x01\xfe{\"a\":\"ö\"}"))
			msg.Metadata = message.Metadata{"plain": "wört", "odd value": "\xff", "\xfe odd key": "plain\x00"}

			rows := []inbox.Entry{
				processed("billing", "orders", "4711", noon),
				processed("billing", "", "line\nbreak \"quoted\" \\ <html> \u2028", noon),
				timed("mailer", "\xff\xfe", "\x00", noon.AddDate(-56, 0, 0)),
				dead("mailer", "orders", "4711", noon, msg),
				dead("mailer", "orders", "empty", noon, message.NewMessage("", nil)),
			}

			a := archiveIn(t, bucket)
			noError(t, a.Write(t.Context(), rows))
			requireFound(t, a, archive.Query{}, rows...)
		})
	})

	t.Run("writes one object for each call, never over another", func(t *testing.T) {
		t.Parallel()
		eachBucket(t, func(t *testing.T, bucket *blob.Bucket) {
			a, rows := archiveIn(t, bucket), many(100, noon)

			for range 3 {
				noError(t, a.Write(t.Context(), rows))
			}

			if keys := objects(t, bucket); len(keys) != 3 {
				t.Fatalf("objects %q, want three", keys)
			}

			requireFound(t, a, archive.Query{}, rows...)
		})
	})

	t.Run("writes nothing for no rows", func(t *testing.T) {
		t.Parallel()

		_, bucket := archived(t, nil, []inbox.Entry{})
		if keys := objects(t, bucket); len(keys) != 0 {
			t.Fatalf("objects %q", keys)
		}
	})

	t.Run("leaves no object when the context ends", func(t *testing.T) {
		t.Parallel()
		eachBucket(t, func(t *testing.T, bucket *blob.Bucket) {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()

			a := archiveIn(t, bucket)
			requireNames(t, a.Write(ctx, many(100, noon)), "archive: writing 100 rows", "2026/12/09/", "context canceled")

			if keys := objects(t, bucket); len(keys) != 0 {
				t.Fatalf("objects %q", keys)
			}
		})
	})

	t.Run("keeps to its prefix", func(t *testing.T) {
		t.Parallel()
		eachBucket(t, func(t *testing.T, bucket *blob.Bucket) {
			ours, others := archiveIn(t, bucket, archive.WithPrefix("prod/inbox/")), archiveIn(t, bucket)
			row, other := processed("billing", "orders", "1", noon), processed("billing", "orders", "2", noon)
			noError(t, ours.Write(t.Context(), []inbox.Entry{row}))
			noError(t, others.Write(t.Context(), []inbox.Entry{other}))

			keys := objects(t, bucket)
			if !slices.ContainsFunc(keys, func(key string) bool { return strings.HasPrefix(key, "prod/inbox/2026/12/09/") }) {
				t.Errorf("objects %q", keys)
			}

			requireFound(t, ours, archive.Query{}, row)
			requireFound(t, others, archive.Query{}, other)
		})
	})

	t.Run("compresses as told", func(t *testing.T) {
		t.Parallel()

		size := func(level int) int64 {
			bucket := inMemory(t)
			noError(t, archiveIn(t, bucket, archive.WithCompression(level)).Write(t.Context(), many(2000, noon)))
			attributes, err := bucket.Attributes(t.Context(), objects(t, bucket)[0])
			noError(t, err)

			return attributes.Size
		}

		if fast, small := size(1), size(9); fast <= small {
			t.Errorf("%d bytes at level 1, %d at level 9", fast, small)
		}
	})
}

// Objects lie in the smallest of day, month, year and everything that has all of their rows, and their names tell the rest.
func TestObjectsAreFiledByTheTimeOfTheirRows(t *testing.T) {
	t.Parallel()

	uuid7 := processed("billing", "orders", "019593aa-e469-703a-81ad-cfc661ae16da", noon) // of 14 March 2025

	for name, c := range map[string]struct {
		rows []inbox.Entry
		want string
	}{
		"one row":               {many(1, noon), `2026/12/09/20261209T120000\.000Z-20261209T120000\.000Z`},
		"rows of a day":         {many(5000, noon), `2026/12/09/20261209T120000\.000Z-20261209T120004\.999Z`},
		"rows across midnight":  {slices.Concat(many(1, noon), many(1, noon.AddDate(0, 0, 1))), `2026/12/20261209T120000\.000Z-20261210T120000\.000Z`},
		"rows of a year":        {slices.Concat(many(1, noon), many(1, noon.AddDate(0, -9, 0))), `2026/20260309T120000\.000Z-20261209T120000\.000Z`},
		"rows of several years": {slices.Concat(many(1, noon), many(1, noon.AddDate(-1, 0, 0))), `20251209T120000\.000Z-20261209T120000\.000Z`},
		"same month, two years": {slices.Concat(many(1, noon), many(1, noon.AddDate(-1, 0, 1))), `20251210T120000\.000Z-20261209T120000\.000Z`},
		"time of the id":        {[]inbox.Entry{uuid7}, `2025/03/14/20250314T`},
		"time of the key":       {[]inbox.Entry{timed("billing", "orders", "1", noon.AddDate(0, 0, -40))}, `2026/10/30/`},
		"event of 1970":         {[]inbox.Entry{timed("billing", "orders", "1", noon.AddDate(-56, 0, 0))}, `1970/12/09/`},
		"event of 2100":         {[]inbox.Entry{timed("billing", "orders", "1", noon.AddDate(74, 0, 0))}, `2100/12/09/`},
		"year of five digits":   {many(1, noon.AddDate(9000, 0, 0)), `9999/12/31/`},
		"before our era":        {many(1, noon.AddDate(-3000, 0, 0)), `0001/01/01/`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			a, bucket := archived(t, c.rows)
			keys := objects(t, bucket)

			if len(keys) != 1 || !regexp.MustCompile(`^`+c.want+`.*-[A-Z2-7]{26}\.jsonl\.gz$`).MatchString(keys[0]) {
				t.Errorf("objects %q, want one like %s", keys, c.want)
			}

			requireFound(t, a, archive.Query{Keys: []inbox.Key{c.rows[0].Key}}, c.rows[0])
		})
	}
}

func TestUnusableOptions(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		option archive.Option
		want   string
	}{
		"nil":                {nil, "option 1 of 1 is nil"},
		"empty prefix":       {archive.WithPrefix(""), `WithPrefix("")`},
		"prefix of a slash":  {archive.WithPrefix("/"), `WithPrefix("/")`},
		"absolute prefix":    {archive.WithPrefix("/inbox"), `WithPrefix("/inbox")`},
		"prefix out of it":   {archive.WithPrefix("a/../b"), `WithPrefix("a/../b")`},
		"no compression":     {archive.WithCompression(0), "WithCompression(0)"},
		"too high a level":   {archive.WithCompression(10), "WithCompression(10)"},
		"unprintable prefix": {archive.WithPrefix("a\xff"), `WithPrefix("a\xff")`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			_, err := archive.New(inMemory(t), c.option)
			requireNames(t, err, "archive: ", c.want)
			_, err = archive.Open(t.Context(), "mem://", c.option)
			requireNames(t, err, "archive: ", c.want)
		})
	}

	t.Run("no bucket", func(t *testing.T) {
		t.Parallel()

		_, err := archive.New(nil)
		requireNames(t, err, "archive: bucket is nil")
	})
}

func TestAResolutionIsArchived(t *testing.T) {
	t.Parallel()

	e := processed("billing", "orders", "4711", noon)
	e.Resolution = &inbox.Resolution{Kind: inbox.ResolutionDiscarded, At: noon, By: "ann", Reason: `"paid" in cash`}
	e.Erasure = &inbox.Resolution{Kind: inbox.ResolutionErased, At: noon.Add(time.Hour), Handled: true}

	a, _ := archived(t, []inbox.Entry{e})
	requireFound(t, a, archive.Query{ID: "4711"}, e)
}
