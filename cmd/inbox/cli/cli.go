// Package cli is the inbox command without its bucket drivers.
package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"
)

// Main runs the command in this process, and exits.
func Main() {
	signal.Ignore(syscall.SIGPIPE) // writing fails instead, so that work in progress is finished

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C kills the process

	os.Exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

// run is the whole program except for what belongs to the process.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) (code int) {
	a := &app{out: stdout, err: stderr}

	root := a.root()
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)

	command, err := root.ExecuteContextC(ctx)

	return a.exitCode(ctx, command.CommandPath(), err)
}
