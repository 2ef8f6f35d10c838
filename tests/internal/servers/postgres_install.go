package servers

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

// PostgresVersion is the environment variable with the major version of
// PostgreSQL that the servers have, such as 12. Without it, they are of the
// newest one that the machine has.
const PostgresVersion = "INBOX_TEST_POSTGRES_VERSION"

// postgresReleases are the supported major versions, with the release of each
// that the tests run.
var postgresReleases = map[string]string{
	"12": "12.22.0", "13": "13.23.0", "14": "14.25.0", "15": "15.20.0", "16": "16.16.0", "17": "17.12.0", "18": "18.7.0", "19": "19.0.0",
}

// postgresJar returns the file with the programs of a major version, which
// [installPostgres] creates.
func postgresJar(major string) (string, error) {
	release, ok := postgresReleases[major]
	if !ok {
		return "", fmt.Errorf("%s is %q, want a major version from 12 to 19", PostgresVersion, major)
	}
	cache, err := os.UserCacheDir()
	return filepath.Join(cache, "watermill-inbox-tests", "postgres-"+release+".jar"), err
}

// installPostgres copies the programs of a major version into the user's cache
// directory.
func installPostgres(ctx context.Context, out io.Writer, major string) error {
	jar, err := postgresJar(major)
	if err != nil {
		return err
	}
	if _, err := os.Stat(jar); err == nil {
		return nil
	}
	release := postgresReleases[major]
	fmt.Fprintf(out, "downloading PostgreSQL %s with Maven (12 MB), some seconds\n", release)

	name := "embedded-postgres-binaries-linux-" + strings.Replace(runtime.GOARCH, "arm64", "arm64v8", 1)
	return copyFromMaven(ctx, "copy", "io.zonky.test.postgres:"+name+":"+release, name+"-"+release+".jar", jar)
}

// copyFromMaven runs a goal of Maven's dependency plugin for an artifact, and
// moves a file or folder that it has written to a place in the user's cache
// directory.
func copyFromMaven(ctx context.Context, goal, artifact, written, place string) error {
	if _, err := exec.LookPath("mvn"); err != nil {
		return fmt.Errorf("downloading it needs Maven 3.10: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(place), 0o755); err != nil {
		return err
	}
	temp, err := os.MkdirTemp(filepath.Dir(place), "download-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)

	// In temp, because the goal "unpack" leaves notes where it runs.
	err = runQuietly(ctx, "env", "-C", temp, "mvn", "-q", "-B", "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:"+goal,
		"-Dartifact="+artifact, "-DoutputDirectory="+temp)
	if err != nil {
		return err
	}
	err = os.Rename(filepath.Join(temp, written), place)
	if errors.Is(err, os.ErrExist) { // another process has done the same
		return nil
	}
	return err
}

// unpackPostgres unpacks the programs of a major version into dir. Each server
// has its own, because the system user postgres cannot read root's cache.
func unpackPostgres(ctx context.Context, major, dir string) error {
	jar, err := postgresJar(major)
	if err != nil {
		return err
	}
	files, err := zip.OpenReader(jar)
	if err != nil {
		return err
	}
	defer func() { _ = files.Close() }()

	names, err := fs.Glob(files, "*.txz")
	if err != nil || len(names) != 1 {
		return fmt.Errorf("%s has %d archives, want one: %w", jar, len(names), err)
	}
	archive, err := files.Open(names[0])
	if err != nil {
		return err
	}
	defer func() { _ = archive.Close() }()

	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	tar := exec.CommandContext(ctx, "tar", "-xJ", "-C", dir)
	tar.Stdin = archive
	if output, err := tar.CombinedOutput(); err != nil {
		return fmt.Errorf("unpacking %s: %w: %s", jar, err, output)
	}
	return nil
}
