package archive

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"gocloud.dev/blob"
)

// If the bucket is a folder, its driver's listing skips symbolic links and unreadable folders without an error. A search
// therefore lists such a bucket itself.

// isLocal reports whether a bucket is a folder of the file system.
func isLocal(bucket *blob.Bucket) bool {
	defer func() { _ = recover() }() // a mock of a driver often embeds a nil driver.Bucket, and lacks As

	return bucket.As(new(os.FileInfo))
}

// listLocal returns the keys that directly follow a folder's key. The key of a subfolder ends in a slash. A link is
// returned both as an object and as a subfolder, so that a broken link fails when the search opens it.
func listLocal(ctx context.Context, bucket *blob.Bucket, folderKey string) (keys []string, err error) {
	dir, namePrefix, err := locate(ctx, bucket, folderKey)
	if err != nil {
		return nil, err
	}

	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		err = checkLinks(dir)
	}

	for _, e := range entries {
		name, isInBucket := strings.CutPrefix(e.Name(), namePrefix)

		if isInBucket && !e.IsDir() {
			keys = append(keys, folderKey+name)
		}

		if isInBucket && !e.Type().IsRegular() {
			keys = append(keys, folderKey+name+"/")
		}
	}

	return keys, err
}

// locate returns the directory that has the objects of a folder, and how their file names begin: a bucket's own prefix
// need not end in a slash. The driver reveals a path only in its errors, so locate asks for an object that is not there.
func locate(ctx context.Context, bucket *blob.Bucket, folderKey string) (dir, namePrefix string, err error) {
	const absent = ".no-such-object"

	_, err = bucket.Attributes(ctx, folderKey+absent)

	missing, ok := errors.AsType[*fs.PathError](err)
	if !ok {
		return "", "", errors.Join(errors.New("the folder's path is unknown"), err)
	}

	dir, name := filepath.Split(missing.Path)

	return filepath.Clean(dir), strings.TrimSuffix(name, absent), nil
}

// checkLinks is called for a path that does not exist. It returns an error if the path leads through a broken link, as
// to a disk that is not mounted. Otherwise nothing was written there, or it has been deleted.
func checkLinks(path string) error {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		if _, err := os.Lstat(path); err == nil {
			_, err = os.Stat(path)

			return err
		}
	}

	return nil
}

// checkDeleted is called for an object that was listed, but is not found. It returns nil if the object has been deleted.
func checkDeleted(notFound error) error {
	if missing, ok := errors.AsType[*fs.PathError](notFound); ok {
		return checkLinks(missing.Path)
	}

	return nil
}
