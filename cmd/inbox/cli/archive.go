package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/archive"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

func (a *app) archive() *cobra.Command {
	var prefix string

	c := &cobra.Command{
		Use:   "archive",
		Short: "Move old events to a bucket, and search them there",
		Long: `Move old events to a bucket, and search them there. A bucket is given as a URL:
file:///folder, s3://bucket?region=..., gs://bucket or azblob://container.
Credentials come from the provider's default environment variables and files.`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return usage("specify a subcommand: export or search") },
	}
	c.PersistentFlags().StringVar(&prefix, "prefix", "", "the prefix that your services pass to archive.WithPrefix")
	c.AddCommand(a.archiveExport(&prefix), a.archiveSearch(&prefix))

	return c
}

// openArchive opens a bucket with the same prefix as the services that write to it.
func openArchive(ctx context.Context, bucket, prefix string) (*archive.Archive, error) {
	var opts []archive.Option
	if prefix != "" {
		opts = append(opts, archive.WithPrefix(prefix))
	}

	store, err := archive.Open(ctx, bucket, opts...)
	if err != nil {
		return nil, usageError{err}
	}

	return store, nil
}

const bucketHelp = `

BUCKET is a URL such as file:///folder or s3://bucket?region=eu-central-1; see
inbox archive --help.`

func (a *app) archiveExport(prefix *string) *cobra.Command {
	var age time.Duration

	c := &cobra.Command{
		Use:   "export BUCKET --older-than 30d",
		Short: "Move old processed events to a bucket",
		Long: `Move old processed events to a bucket. Their redeliveries are handled again.
A service with a shorter retention deletes them first, so it needs WithArchive.` + bucketHelp,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if !c.Flags().Changed("older-than") {
				return usage("--older-than is missing")
			}

			return a.exportOlder(c.Context(), age, args[0], *prefix)
		},
	}
	a.addPurgeFlags(c, &age)

	return c
}

func (a *app) exportOlder(ctx context.Context, age time.Duration, bucket, prefix string) (err error) {
	store, err := openArchive(ctx, bucket, prefix)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	write := func(ctx context.Context, entries []inbox.Entry) error {
		a.waits.bucketCalls.Add(1)
		defer a.waits.bucketCalls.Add(-1)

		return store.Write(ctx, entries)
	}

	return a.purgeOlder(ctx, age, inbox.WithArchive(write))
}

func (a *app) archiveSearch(prefix *string) *cobra.Command {
	var (
		q        archive.Query
		from, to string
	)

	c := &cobra.Command{
		Use:   "search BUCKET",
		Short: "Find events in a bucket",
		Long:  "Find events in a bucket." + bucketHelp,
		Args:  cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) (err error) {
			q.From, err = parseTime(from)
			if err != nil {
				return err
			}

			q.To, err = parseTime(to)
			if err != nil {
				return err
			}

			if q.ID == "" && q.Consumer == "" && q.Source == "" && q.From.IsZero() && q.To.IsZero() {
				return usage("specify at least one of --id, --consumer, --source, --from, --to")
			}

			store, err := openArchive(c.Context(), args[0], *prefix)
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, store.Close()) }()

			return a.printArchived(c.Context(), store, q, *prefix)
		},
	}
	c.Flags().StringVar(&q.ID, "id", "", "the event's id")
	c.Flags().StringVar(&q.Consumer, "consumer", "", "only events of this consumer")
	c.Flags().StringVar(&q.Source, "source", "", "only events from this source")
	c.Flags().StringVar(&from, "from", "", "only events from this time on")
	c.Flags().StringVar(&to, "to", "", "only events before this time")

	return c
}

// maxFailures is how many objects and folders may be unreadable before a search gives up.
const maxFailures = 10

// printArchived prints the archived events that match q. It reports unreadable objects after the events that it has
// found. prefix is the value of --prefix, and only decides the advice if nothing matches.
func (a *app) printArchived(ctx context.Context, store *archive.Archive, q archive.Query, prefix string) error {
	var (
		found    bool
		page     []inbox.Entry
		firstErr error
		failures int
	)

	for e, err := range a.waits.forBucket(searchInAnyCase(ctx, store, q)) {
		if err != nil { // continue, because another object may have the event
			firstErr = cmp.Or(firstErr, err)

			failures++
			if failures == maxFailures || ctx.Err() != nil {
				break
			}

			continue
		}

		found = true

		page = append(page, withoutPayload(e))
		// JSON is printed at once. Table rows are collected first, so that their columns line up.
		if a.flags.json || len(page) == rowsPerTable {
			if err := a.printList(page); err != nil {
				return err
			}

			page = page[:0]
		}
	}

	if err := a.printList(page); err != nil {
		return err
	}

	switch {
	case firstErr != nil:
		return fmt.Errorf("the result may be incomplete, because some objects could not be read: %w", firstErr)
	case found:
		return nil
	case prefix == "":
		return answerNo(
			"nothing in the archive matches; if your services set archive.WithPrefix, pass it as --prefix")
	default:
		return answerNo("nothing in the archive matches")
	}
}

// forBucket counts the time between the results of a search as a wait for the bucket.
func (w *waits) forBucket(results iter.Seq2[inbox.Entry, error]) iter.Seq2[inbox.Entry, error] {
	return func(yield func(inbox.Entry, error) bool) {
		w.bucketCalls.Add(1)
		defer w.bucketCalls.Add(-1)

		results(func(e inbox.Entry, err error) bool {
			w.advance()

			w.bucketCalls.Add(-1)
			defer w.bucketCalls.Add(1)

			return yield(e, err)
		})
	}
}

// searchInAnyCase searches for the id as it was given. If the id is a UUID and nothing is found, it tries the id in
// lower case and then in upper case.
func searchInAnyCase(ctx context.Context, store *archive.Archive, q archive.Query) iter.Seq2[inbox.Entry, error] {
	return func(yield func(inbox.Entry, error) bool) {
		for _, id := range bridge.Spellings(q.ID) {
			q := q
			found := false
			q.ID = id

			for e, err := range store.Search(ctx, q) {
				found = found || err == nil
				if !yield(e, err) {
					return
				}
			}

			if found {
				return
			}
		}
	}
}

func parseTime(text string) (t time.Time, err error) {
	if text == "" {
		return t, nil
	}

	for _, layout := range []string{time.RFC3339Nano, time.DateOnly} {
		t, err = time.Parse(layout, text)
		if err == nil {
			return t, nil
		}
	}

	return t, usage("time %q: want 2006-01-02 or 2006-01-02T15:04:05Z", text)
}
