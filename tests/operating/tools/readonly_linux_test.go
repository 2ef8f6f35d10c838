//go:build !sharedservers

package tools_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

const containerVariable = "TOOLS_CONTAINER"

func init() { process.Main(containerVariable, serveInContainer) }

// The advice is in docs/sqlite.md. The problem is reported in pocket-id PR 876.
func TestSQLiteOnAReadOnlyRootNeedsATemporaryFolder(t *testing.T) {
	t.Parallel()

	require.Equal(t, "without the variable", runContainer(t),
		"purge: disk I/O error (6410)\nlarge request: ok\nsmall handler: ok\nlarge handler: held, with rejected-statements\n")
	require.Equal(t, "with the variable", runContainer(t, "SQLITE_TMPDIR=/data"),
		"purge: ok\nlarge request: ok\nsmall handler: ok\nlarge handler: ok\n")
}

// runContainer runs a child whose root is a read-only folder with the writable folder /data. A user namespace lets the child
// change its root, and denies it root's right to write everywhere.
func runContainer(t *testing.T, variables ...string) string {
	t.Helper()

	const user, capSysChroot = 1000, 18

	root := t.TempDir()
	require.OK(t, os.Mkdir(filepath.Join(root, "data"), 0o700))
	require.OK(t, os.Chmod(root, 0o500))
	t.Cleanup(func() { require.OK(t, os.Chmod(root, 0o700)) })

	ctx, cancel := context.WithTimeout(t.Context(), require.Patience)
	defer cancel()

	child := exec.CommandContext(ctx, os.Args[0])
	child.Env = append(variables, containerVariable+"="+strconv.Quote(root))
	child.Stderr = os.Stderr
	child.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: user, HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: user, HostID: os.Getgid(), Size: 1}},
		AmbientCaps: []uintptr{capSysChroot},
	}

	output, err := child.Output()
	require.OK(t, err)

	return string(output)
}

func serveInContainer(root string) error {
	if err := errors.Join(syscall.Chroot(root), os.Chdir("/")); err != nil {
		return err
	}

	db, err := sql.Open("sqlite", "file:/data/shop.db?_pragma=journal_mode(wal)&_pragma=busy_timeout(5000)&_txlock=immediate&_pragma=synchronous(off)")
	if err != nil {
		return err
	}

	outcomes := make(chan error)

	ib, err := inbox.New(db, inbox.SQLite, fixture.Consumer("billing"), inbox.WithLogger(holdLogger{outcomes: outcomes}))
	if err != nil {
		return err
	}

	ctx := context.Background()

	_, err = db.ExecContext(ctx, `CREATE TABLE documents AS
		WITH RECURSIVE n(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n WHERE id < 110) SELECT id, randomblob(1000) AS body FROM n`)
	if err := errors.Join(err, ib.Migrate(ctx)); err != nil {
		return err
	}

	for i := range 2000 {
		if err := fixture.Handle(ib, message.NewMessage(fmt.Sprint("order-", i), nil), func(context.Context) error { return nil }); err != nil {
			return err
		}
	}

	_, err = ib.Purge(ctx, time.Millisecond)
	printResult("purge", err)
	printResult("large request", edit(ctx, db, 110))

	handle := func(event string, kilobytes int) {
		go func() {
			outcomes <- fixture.Handle(ib, message.NewMessage(event, nil), func(ctx context.Context) error { return edit(ctx, ib.DB(), kilobytes) })
		}()

		printResult(event, <-outcomes)
	}

	handle("small handler", 1)
	handle("large handler", 110)

	return nil
}

// holdLogger reports that the inbox holds a message, whose delivery then does not return.
type holdLogger struct {
	watermill.NopLogger

	outcomes chan<- error
}

func (l holdLogger) With(watermill.LogFields) watermill.LoggerAdapter { return l }

func (l holdLogger) Error(_ string, _ error, fields watermill.LogFields) {
	if fields["warning"] == "rejected-statements" {
		l.outcomes <- errors.New("held, with rejected-statements")
	}
}

// edit is a repository's transaction.
func edit(ctx context.Context, db *sql.DB, kilobytes int) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}

	for id := range kilobytes {
		if _, err := tx.ExecContext(ctx, "UPDATE documents SET body = randomblob(1000) WHERE id = ?", id+1); err != nil {
			return errors.Join(err, tx.Rollback())
		}
	}

	return tx.Commit()
}

// printResult prints the innermost error, which is SQLite's.
func printResult(step string, err error) {
	var cause interface {
		error
		Code() int
	}

	switch {
	case errors.As(err, &cause):
		fmt.Printf("%s: %v\n", step, cause)
	case err != nil:
		fmt.Printf("%s: %v\n", step, err)
	default:
		fmt.Printf("%s: ok\n", step)
	}
}
