package servers

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
)

const (
	vitessVersion      = "0.24.4" // as in testdata/vitess/go.mod
	vitessMySQLVersion = "8.4.2"
	etcdVersion        = "3.4.16"
)

func vitessDir() (string, error) {
	cache, err := os.UserCacheDir()
	return filepath.Join(cache, "watermill-inbox-tests", "vitess-"+vitessVersion), err
}

// InstallVitess installs MySQL and etcd, and builds the tools of the module testdata/vitess, unless they are in the user's cache.
func InstallVitess(ctx context.Context, out io.Writer) error {
	if err := installConda(ctx, out, mysqlPackage, vitessMySQLVersion); err != nil {
		return err
	}
	if err := installConda(ctx, out, "etcd", etcdVersion); err != nil {
		return err
	}
	dir, err := vitessDir()
	if err != nil {
		return err
	}
	marker := filepath.Join(dir, ".installed")
	if _, err := os.Stat(marker); err == nil {
		return nil
	}
	fmt.Fprintf(out, "building Vitess %s, some minutes\n", vitessVersion)

	_, source, _, _ := runtime.Caller(0)
	err = runQuietly(ctx, "env", "GOFLAGS=-buildvcs=false", "GOWORK=off", "CGO_ENABLED=0", "GOGC=400",
		"go", "build", "-C", filepath.Join(filepath.Dir(source), "testdata", "vitess"),
		"-gcflags=all=-dwarf=false", "-ldflags=-s -w", "-o", dir+"/", "tool")
	if err != nil {
		return err
	}
	return os.WriteFile(marker, nil, 0o644)
}

// vitessCommand returns the command for a server program of Vitess, which listens on loopback only. Vitess does not run as
// root, so root starts it as the user nobody, from a place that this user can read.
func (s *instance) vitessCommand(ctx context.Context, program string, args ...string) (command, error) {
	const nobody = 65534

	dir, err := vitessDir()
	c := command{
		path: filepath.Join(dir, program),
		args: append(args, "--bind-address=127.0.0.1", "--grpc-bind-address=127.0.0.1", fmt.Sprint("--port=", reservePort())),
		env:  []string{"VTDATAROOT=" + s.dir, "GOGC=400"},
	}
	if err != nil || os.Getuid() != 0 {
		return c, err
	}

	if err := os.Link(c.path, s.path(program)); err != nil && !os.IsExist(err) { // another file system
		if err := runQuietly(ctx, "cp", c.path, s.path(program)); err != nil {
			return c, err
		}
	}
	if err := os.Chown(s.dir, nobody, nobody); err != nil {
		return c, err
	}
	c.path, c.user = s.path(program), &syscall.Credential{Uid: nobody, Gid: nobody}
	return c, openPath(s.dir)
}
