package archive

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"gocloud.dev/blob"
)

// localFile is the file behind an object if the bucket is a folder. The driver does not sync this file. Write must do
// so, because the inbox deletes the rows from the database once Write has returned.
//
// Archive.put passes capture to the driver, calls sync before it closes the object, and calls syncFolders afterwards.
// For other buckets, file stays nil and both calls do nothing.
type localFile struct{ file *os.File }

// capture is called by the driver, and gets the file if the bucket is a folder.
func (l *localFile) capture(as func(any) bool) error {
	as(&l.file)

	return nil
}

func (l *localFile) sync() error {
	if l.file == nil {
		return nil
	}

	return l.file.Sync()
}

// syncFolders syncs the folder of an object and its parent folders, which may be new.
func (l *localFile) syncFolders(ctx context.Context, bucket *blob.Bucket, key string) error {
	if l.file == nil || runtime.GOOS == "windows" { // Windows cannot sync folders
		return nil
	}

	var written localFile // l.file has a temporary name, so open the object to learn its final path

	const offset, length = 0, 0 // nothing is read

	r, err := bucket.NewRangeReader(ctx, key, offset, length, &blob.ReaderOptions{BeforeRead: written.capture})
	if err != nil {
		return err
	}
	defer r.Close() //nolint:errcheck // it was only read

	dir := filepath.Dir(written.file.Name())

	for range strings.Count(key, "/") + 1 {
		if err := syncDir(dir); err != nil {
			return err
		}

		dir = filepath.Dir(dir)
	}

	return nil
}

func syncDir(dir string) error {
	d, err := os.Open(dir) //nolint:gosec // a folder of the bucket
	if err != nil {
		return err
	}
	defer d.Close()

	err = d.Sync()
	// Some network file systems cannot sync folders.
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL) {
		return nil
	}

	return err
}
