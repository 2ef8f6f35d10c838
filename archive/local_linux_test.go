package archive_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/watermill-inbox/inbox/archive"
)

func TestASearchReportsAnUnreadableFolder(t *testing.T) {
	t.Parallel()

	dir, err := os.MkdirTemp("", "archive-") //nolint:usetesting // only its owner may enter the parent of t.TempDir
	noError(t, err)
	t.Cleanup(func() { noError(t, os.RemoveAll(dir)) })

	a, year := openURL(t, "file://"+dir), filepath.Join(dir, "2025")
	writeTwoYears(t, a)

	noError(t, errors.Join(os.Chmod(dir, 0o755), os.Chmod(year, 0)))
	t.Cleanup(func() { noError(t, os.Chmod(year, 0o755)) })

	if os.Geteuid() == 0 { // root reads everything, so this thread becomes another user
		const nobody = 65534

		runtime.LockOSThread()
		noError(t, syscall.Setfsuid(nobody))

		defer runtime.UnlockOSThread()
		defer func() { noError(t, syscall.Setfsuid(0)) }()
	}

	_, errs := found(t, a, archive.Query{})
	if !slices.ContainsFunc(errs, func(err error) bool { return errors.Is(err, fs.ErrPermission) && strings.Contains(err.Error(), year) }) {
		t.Errorf("got the errors %v, want a denied permission for %s", errs, year)
	}
}
