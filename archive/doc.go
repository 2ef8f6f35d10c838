// Package archive writes an inbox's expired records to a bucket (a local folder, S3, Google Cloud Storage or Azure) and
// searches them.
//
// [Archive.Write] is a function for inbox.WithArchive, which calls it with rows before they are deleted:
//
//	store, err := archive.Open(ctx, "s3://events-archive?region=eu-central-1", archive.WithPrefix("billing"))
//	...
//	ib, err := inbox.New(db, inbox.Postgres, inbox.WithRetention(30*24*time.Hour), inbox.WithArchive(store.Write))
//	router.AddPlugin(ib.Plugin)
//
// The program must import the driver of the bucket, here _ "gocloud.dev/blob/s3blob".
//
// [Archive.Search] finds rows by consumer, source, id, key and time:
//
//	for row, err := range store.Search(ctx, archive.Query{Consumer: "billing", Source: "orders", ID: "4711"}) {
//		...
//	}
//
// # Contents
//
// Each call of Write creates one object with gzipped JSON lines: records of processed events, and dead letters with
// their messages. Text is stored as it is, so zgrep and jq work; other bytes are stored in base64. FORMAT.md describes
// the lines. Each object states the version of its format.
//
// Each row is in at least one object. If the process dies between archiving a row and deleting it, the row is archived
// again, in another object. A search returns it once.
//
// # Names of objects
//
//	[prefix/]2026/12/09/20261209T101500.000Z-20261209T101512.345Z-<26 random characters>.jsonl.gz
//
// The name contains the times of the earliest and the latest row. The folder is the narrowest day, month or year that
// covers both, or the root. Most objects are in a day's folder; an object that spans midnight is in the month's folder,
// such as 2026/12/.
//
// A row's time is the event's own time if the key contains it, and otherwise the time when the event was received, in
// UTC. [Query] says which searches read the whole archive.
//
// Objects can be deleted at any time, for example by a lifecycle rule of the bucket. Do not move them to other folders:
// a search would not find them.
//
// # Failures
//
// A failed Write may leave partial data behind. On S3, the lifecycle rule AbortIncompleteMultipartUpload removes it. In
// a local folder, a killed process can leave a file with the suffix .tmp.
package archive
