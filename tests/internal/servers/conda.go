package servers

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// condaPrefix returns the folder in which [installConda] installs a version of a package. The programs are in its subfolder bin.
func condaPrefix(pkg, version string) (string, error) {
	cache, err := os.UserCacheDir()
	return filepath.Join(cache, "watermill-inbox-tests", pkg+"-"+version), err
}

// installConda installs a conda-forge package and its dependencies in the user's cache directory, unless it is already there.
func installConda(ctx context.Context, out io.Writer, pkg, version string) error {
	prefix, err := condaPrefix(pkg, version)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(prefix), 0o755); err != nil {
		return err
	}

	// Installed files contain their prefix, so a finished installation cannot be renamed into place. A lock keeps other
	// processes out, and a marker tells a finished installation from an interrupted one.
	lock, err := os.Create(prefix + ".lock")
	if err != nil {
		return err
	}
	defer lock.Close()

	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	marker := filepath.Join(prefix, ".installed")
	if _, err := os.Stat(marker); err == nil {
		return nil
	}

	if _, err := exec.LookPath("micromamba"); err != nil {
		return fmt.Errorf("downloading %s from conda-forge needs micromamba: %w", pkg, err)
	}
	fmt.Fprintf(out, "downloading %s %s from conda-forge, up to a minute\n", pkg, version)

	if err := os.RemoveAll(prefix); err != nil {
		return err
	}
	err = runQuietly(ctx, "micromamba", "create", "--yes", "--prefix", prefix, "--override-channels", "--channel", "conda-forge", pkg+"="+version)
	if err != nil {
		return err
	}
	return os.WriteFile(marker, nil, 0o644)
}
