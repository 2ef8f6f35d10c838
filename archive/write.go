package archive

import (
	"bufio"
	"compress/gzip"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"

	"gocloud.dev/blob"

	"github.com/watermill-inbox/inbox"
)

// These limit the memory for an upload, if the driver sends objects in parts: two parts being sent and one being
// filled. S3 accepts up to 10,000 parts, so an object can have 80 GB.
const (
	partSize    = 8 << 20
	partsAtOnce = 2
)

// Write writes rows to a new object, and returns nil when the object is stored durably. Pass it to inbox.WithArchive.
// In a folder, the file and its directories are synced. Write does nothing if rows is empty.
//
// After an error, the object may still exist, for example if the bucket's response was lost. In either case, the same
// rows can be written again, since a search returns each row once. Write returns when ctx ends. Large payloads are not
// copied in memory.
func (a *Archive) Write(ctx context.Context, rows []inbox.Entry) error {
	if len(rows) == 0 {
		return nil
	}

	// The name is new each time, so that a failed attempt cannot overwrite an earlier object.
	key := a.prefix + spanOf(rows).path(rand.Text())

	if err := a.put(ctx, key, rows); err != nil {
		if ended := context.Cause(ctx); ended != nil && !errors.Is(err, ended) {
			err = fmt.Errorf("%w: %w", ended, err)
		}

		return fmt.Errorf("archive: writing %d rows to %q: %w", len(rows), key, err)
	}

	return nil
}

// put writes the rows to the object with this key. In a folder, it also syncs the object, see [localFile].
func (a *Archive) put(ctx context.Context, key string, rows []inbox.Entry) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var local localFile

	w, err := a.bucket.NewWriter(ctx, key, &blob.WriterOptions{
		// The content encoding must not be gzip: clients and servers might unpack it on the way.
		ContentType:    "application/gzip",
		BufferSize:     partSize,
		MaxConcurrency: partsAtOnce,
		BeforeWrite:    local.capture,
	})
	if err != nil {
		return err
	}

	err = a.encode(ctx, w, rows)
	if err == nil {
		err = local.sync()
	}

	if err != nil {
		cancel() // otherwise Close would create an object from the partial data
		_ = w.Close()

		return err
	}

	if err := w.Close(); err != nil {
		return err
	}

	return local.syncFolders(ctx, a.bucket, key)
}

func (a *Archive) encode(ctx context.Context, w io.Writer, rows []inbox.Entry) error {
	compressed, err := gzip.NewWriterLevel(w, a.level)
	if err != nil {
		return err
	}

	lines := lineWriter{bufio.NewWriterSize(compressed, lineBuffer)}
	lines.header()

	for i := range rows {
		if err := ctx.Err(); err != nil {
			return err
		}

		lines.row(&rows[i])
	}

	// After a failed write, Flush returns the error.
	return errors.Join(lines.Flush(), compressed.Close())
}
