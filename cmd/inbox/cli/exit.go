package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// Exit codes. Scripts and probes rely on them.
const (
	exitOK          = 0
	exitNo          = 1 // a check failed, nothing was found, or --yes is missing
	exitUsage       = 2 // an unknown command, or an invalid flag or value; nothing was done
	exitFailed      = 3 // the database or the bucket failed, or the tables have another version
	exitInterrupted = 130
)

const exitHelp = `Exit codes: 0 success; 1 a check failed, nothing was found, or --yes is missing;
2 wrong usage; 3 the database or the bucket failed; 130 interrupted.`

// usageError is an error in the command line.
type usageError struct{ error }

func usage(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// no is a negative answer, as opposed to a failure.
type no struct{ error }

func answerNo(format string, args ...any) error { return no{fmt.Errorf(format, args...)} }

// partlyDone is an error that says what is left to do, which people must see even if they have interrupted the command.
type partlyDone struct{ error }

// exitCode prints an error in one line, without secrets, and returns the exit code for it.
func (a *app) exitCode(ctx context.Context, command string, err error) int {
	var ofFile *fs.PathError // as opposed to an error of a connection

	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &ofFile) && errors.Is(ofFile, syscall.EPIPE):
		a.printError(errors.New("the output pipe was closed"))

		return exitNo
	case errors.As(err, new(no)):
		a.printError(err)

		return exitNo
	case ctx.Err() != nil:
		if !errors.As(err, new(partlyDone)) { // it may be any error of the database
			err = errors.New("interrupted")
		}

		a.printError(err)

		return exitInterrupted
	case errors.As(err, new(usageError)) || !a.started: // errors before a command starts are cobra's
		a.printError(fmt.Errorf("%w; see %s --help", err, command))

		return exitUsage
	default:
		a.printError(err)

		return exitFailed
	}
}

func (a *app) printError(err error) {
	text := strings.TrimPrefix(strings.Join(strings.Fields(err.Error()), " "), "inbox: ")
	text = strings.ReplaceAll(text, ": inbox: ", ": ") // the prefix of a wrapped library error

	for _, secret := range a.secrets {
		text = strings.ReplaceAll(text, secret, "***")
	}

	fmt.Fprintln(a.err, "inbox:", bridge.Escape(text))
}
