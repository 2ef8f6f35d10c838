// Package cli has the commands of the inbox program. It registers no bucket driver: the caller imports the drivers that
// the archive commands need. Commands use only the environment and the streams that Run was given.
package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"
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
	a := &app{getenv: getenv, in: stdin, out: stdout, err: stderr}
	defer a.close()

	root := a.root()
	root.SetArgs(append([]string{}, args...)) // never nil, which would make cobra read os.Args
	root.SetOut(stdout)
	root.SetErr(stderr)

	command, err := root.ExecuteContextC(ctx)
	code, err = a.classify(ctx, command.CommandPath(), err)
	if err != nil {
		a.printError(err)
	}

	return code
}
