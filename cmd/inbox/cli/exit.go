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
	exitNo          = 1   // a check failed, nothing was found, or --yes is missing
	exitUsage       = 2   // an unknown command, or an invalid flag or value; nothing was done
	exitFailed      = 3   // the database or the bucket failed, or the tables have another version
	exitInterrupted = 130 // 128 + SIGINT, as in shells
)

const exitHelp = `Exit codes: 0 success; 1 a check failed, nothing was found, or --yes is missing;
2 wrong usage; 3 the database or the bucket failed; 130 interrupted.`

// usageError is an error in the command line.
type usageError struct{ error }

func usage(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// negativeAnswer marks the error of a command that has worked, but whose answer is no. Its exit code is exitNo.
type negativeAnswer struct{ error }

func answerNo(format string, args ...any) error { return negativeAnswer{fmt.Errorf(format, args...)} }

// partlyDone marks an error that says what is left to do. It is shown even if the user has interrupted the command.
type partlyDone struct{ error }

// classify returns the exit code for a command's result, and the error that the user sees.
func (a *app) classify(ctx context.Context, command string, err error) (code int, shown error) {
	var fileErr *fs.PathError // tells a closed output pipe from a broken database connection

	switch {
	case err == nil:
		return exitOK, nil
	case errors.As(err, &fileErr) && errors.Is(fileErr, syscall.EPIPE):
		return exitNo, errors.New("the output pipe was closed")
	case errors.As(err, new(negativeAnswer)):
		return exitNo, err
	case ctx.Err() != nil:
		// An interruption can surface as any database error, so replace that error, unless it says what is left to do.
		if !errors.As(err, new(partlyDone)) {
			err = errors.New("interrupted")
		}

		return exitInterrupted, err
	case errors.As(err, new(usageError)) || !a.started: // errors before a command starts are cobra's
		return exitUsage, fmt.Errorf("%w; see %s --help", err, command)
	default:
		return exitFailed, err
	}
}

// printError prints an error in one line, without secrets.
func (a *app) printError(err error) {
	text := strings.TrimPrefix(strings.Join(strings.Fields(err.Error()), " "), "inbox: ")
	text = strings.ReplaceAll(text, ": inbox: ", ": ") // the prefix of a wrapped library error

	for _, secret := range a.secrets {
		text = strings.ReplaceAll(text, secret, "***")
	}

	fmt.Fprintln(a.err, "inbox:", bridge.Escape(text))
}
