package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/archive"
)

var errWrongAnswer = errors.New("the archive gave a wrong answer")

func answer(ctx context.Context, w io.Writer, store *archive.Archive, past history) error {
	ev := past.event
	fmt.Fprintf(w, "\nDid we handle %s?\n", ev.ID)

	err := ask(ctx, w, store, archive.Query{Consumer: ev.Consumer, Source: ev.Source, ID: ev.ID}, 1)
	if err != nil {
		return err
	}

	old := past.legacy
	fmt.Fprintf(w, "\nAnd %s, of that December?\n", old.Event.ID)

	err = ask(ctx, w, store, archive.Query{
		Consumer: old.Event.Consumer, Source: old.Event.Source, ID: old.Event.ID,
		From: time.Date(2024, time.December, 1, 0, 0, 0, 0, time.UTC), To: time.Date(2025, time.January, 1, 0, 0, 0, 0, time.UTC),
	}, 1)
	if err != nil {
		return err
	}

	fmt.Fprintln(w, "\nWhat does the same search cost without a time range?")

	err = ask(ctx, w, store, archive.Query{Consumer: old.Event.Consumer, Source: old.Event.Source, ID: old.Event.ID}, 1)
	if err != nil {
		return err
	}

	return count(ctx, w, store, past)
}

// ask prints what a search finds, and how long it took.
func ask(ctx context.Context, w io.Writer, store *archive.Archive, q archive.Query, want int) error {
	start, found := time.Now(), 0

	for row, err := range store.Search(ctx, q) {
		if err != nil {
			return err // or continue, to see what is in the other objects
		}

		found++

		fmt.Fprintf(w, "  %s by %s on %s\n", row.State, row.Event.Consumer, row.ProcessedAt.Format(time.DateTime))
	}

	fmt.Fprintf(w, "  (%s)\n", time.Since(start).Round(100*time.Microsecond))

	if found != want {
		return fmt.Errorf("%w: %d rows, not %d", errWrongAnswer, found, want)
	}

	return nil
}

// count searches without conditions, which reads the whole archive.
func count(ctx context.Context, w io.Writer, store *archive.Archive, past history) error {
	start, rows, letters := time.Now(), 0, 0

	fmt.Fprintln(w, "\nWhich dead letters were there, and how many rows are there in total?")

	for row, err := range store.Search(ctx, archive.Query{}) {
		if err != nil {
			return err
		}

		rows++

		if row.State == inbox.StateDead {
			letters++

			fmt.Fprintf(w, "  %s  %s  %s\n", row.DeadAt.Format(time.DateOnly), row.LastError, row.Message.Payload)
		}
	}

	fmt.Fprintf(w, "  %d rows, of which %d are dead letters (%s)\n", rows, letters, time.Since(start).Round(100*time.Microsecond))

	if rows != past.rows || letters != past.letters {
		return fmt.Errorf("%w: %d rows and %d dead letters, not %d and %d", errWrongAnswer, rows, letters, past.rows, past.letters)
	}

	return nil
}
