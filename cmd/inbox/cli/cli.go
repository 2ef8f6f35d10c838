// Package cli has the commands of the inbox program. It registers no bucket driver: the caller imports the drivers that
// the archive commands need. Commands use only the environment and the streams that Run was given.
package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// Main runs the command that the process was started with, handles its signals, and exits.
func Main() {
	signal.Ignore(syscall.SIGPIPE) // writing fails instead, so that work in progress is finished

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C kills the process

	os.Exit(Run(ctx, os.Args[1:], os.Getenv, os.Stdin, os.Stdout, os.Stderr))
}

// Run runs the command that args name, and returns its exit code. The end of ctx interrupts the command. Several calls
// may run at once.
func Run(
	ctx context.Context, args []string, getenv func(name string) string, stdin io.Reader, stdout, stderr io.Writer,
) (code int) {
	stderr = synchronized(stderr)
	a := &app{getenv: getenv, in: stdin, out: stdout, err: stderr}
	a.waits = &waits{err: stderr, patience: bridge.Patience(ctx)}

	root := a.root()
	root.SetArgs(append([]string{}, args...)) // never nil, which would make cobra read os.Args
	root.SetOut(stdout)
	root.SetErr(stderr)

	var (
		command *cobra.Command
		err     error
	)

	gaveUp := a.waits.run(ctx, func(ctx context.Context) {
		defer a.close()

		command, err = root.ExecuteContextC(bridge.WithProgress(ctx, a.waits.advance))
	})
	if gaveUp != nil {
		a.printError(gaveUp)

		return exitFailed
	}

	code, err = a.classify(ctx, command.CommandPath(), err)
	if err != nil {
		a.printError(err)
	}

	return code
}
