// Command archive archives an inbox's expired records, and finds an event two years later. It needs only Go:
//
//	go run . [-dir FOLDER] [-nights N]
//
// It simulates two years in which a purge archives the rows of a day every night, to a folder instead of a bucket. One
// night, the process dies between archiving and deleting, so that the rows of that day are archived twice. Then the
// program asks:
//
//   - Did we handle this event? Its id is a UUIDv7, which contains the time, so the search lists one small folder and
//     reads one object.
//   - Did we handle an event whose id contains no time? The query needs a time range, or the search reads everything.
//   - Which dead letters were there? They are archived with their payload and last error.
//   - How many rows are there? Each is counted once, although some are in two objects.
//
// With -dir the folder is kept, so that you can read it with zcat and jq. It must not exist yet.
//
// The exit code is 0 on success, 1 if an answer is wrong, or 2 if the program could not run.
//
// Start reading in answers.go, which shows the searches. history.go generates the rows.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"

	_ "gocloud.dev/blob/fileblob" // the driver for folders; s3blob, gcsblob and azureblob are the others

	"github.com/watermill-inbox/inbox/archive"
)

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	defer cancel()

	os.Exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) (code int) {
	flags := flag.NewFlagSet("archive", flag.ContinueOnError)
	flags.SetOutput(stderr)
	dir := flags.String("dir", "", "a new `folder` to archive in, which is kept")
	nights := flags.Int("nights", 2*365, "`number` of nights, at least 100")

	if err := flags.Parse(args); err != nil {
		return 2
	}

	if *nights < 100 {
		fmt.Fprintf(stderr, "-nights %d: must be at least 100\n", *nights)

		return 2
	}

	err := demonstrate(ctx, *dir, *nights, stdout)

	switch {
	case errors.Is(err, errWrongAnswer):
		fmt.Fprintln(stderr, err)

		return 1
	case err != nil:
		fmt.Fprintln(stderr, err)

		return 2
	default:
		return 0
	}
}

func demonstrate(ctx context.Context, dir string, nights int, w io.Writer) (err error) {
	if dir == "" {
		if dir, err = os.MkdirTemp("", "archive-"); err != nil {
			return err
		}
		defer os.RemoveAll(dir)
	} else if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}

	if dir, err = filepath.Abs(dir); err != nil {
		return err
	}

	store, err := archive.Open(ctx, (&url.URL{Scheme: "file", Path: dir}).String(), archive.WithPrefix("billing"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	past, err := simulate(ctx, store, nights)
	if err != nil {
		return err
	}

	if err := describe(w, dir, nights); err != nil {
		return err
	}

	return answer(ctx, w, store, past)
}
