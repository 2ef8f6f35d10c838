package cli

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

// importer is one run of inbox import.
type importer struct {
	*app

	consumer, source    string
	file, column, query string
	dryRun              bool
}

func (a *app) importIDs() *cobra.Command {
	im := importer{app: a}

	c := &cobra.Command{
		Use:   "import [FILE]",
		Short: "Mark event ids from another inbox as processed",
		Long: `Mark event ids as processed, so that their deliveries are skipped.

The ids come from --query, or from FILE ("-" is standard input), which is a CSV
file with a header or a list with one id per line. All ids are checked before
the first is imported. Services may keep running, and you can repeat the import.

Ids must be spelled as the service sees them: with WithKnownProducers, UUIDs are
in lower case. A service with WithEventTime must call Inbox.Import instead.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			switch {
			case im.consumer == "" || !c.Flags().Changed("source"):
				return usage("--consumer and --source are required; by default they are the handler's name and its topic")
			case (len(args) == 0) == (im.query == ""):
				return usage("give either a file or --query")
			case im.query != "" && im.column != "":
				return usage("--column is for files; --query must return one column")
			case len(args) == 1:
				im.file = args[0]
			}

			return im.run(c.Context())
		},
	}
	c.Flags().StringVar(&im.consumer, "consumer", "", "the handler's `name`")
	c.Flags().StringVar(&im.source, "source", "", "the `name` of the events' source, usually the topic")
	c.Flags().StringVar(&im.query, "query", "", "`SQL` that returns the ids from the same database")
	c.Flags().StringVar(&im.column, "column", "", "the CSV column's `name`, unless it is event_id or message_id")
	c.Flags().BoolVar(&im.dryRun, "dry-run", false, "only check and count the ids")

	return c
}

// run copies the ids to a temporary file first. Bad input then imports nothing, and no query is open during the writes.
func (im importer) run(ctx context.Context) error {
	dsn, err := im.dsn()
	if err != nil {
		return err
	}

	db, ib, err := im.connectTo(ctx, dsn, im.flags.table)
	if err != nil {
		return err
	}

	if err := checkMigrated(ctx, ib, im.flags.table); err != nil {
		return err
	}

	spool, err := os.CreateTemp("", "inbox-import-")
	if err != nil {
		return err
	}

	defer func() { _, _ = spool.Close(), os.Remove(spool.Name()) }()

	read, err := im.collect(ctx, db, spool)
	if err != nil {
		return err
	}

	if read == 0 {
		return answerNo("the input has no ids")
	}

	var imported int64

	if !im.dryRun {
		if imported, err = im.write(ctx, ib, io.NewSectionReader(spool, 0, math.MaxInt64), read); err != nil {
			return partlyDone{fmt.Errorf("stopped after %d new ids; run the command again: %w", imported, err)}
		}
	}

	return im.report(read, imported)
}

// collect checks the ids, and writes one per line.
func (im importer) collect(ctx context.Context, db *sql.DB, spool io.Writer) (read int64, err error) {
	lines, bar := bufio.NewWriter(spool), im.progress("checked", 0)
	defer bar.end()

	add := func(id string) error {
		if err := errors.Join(ctx.Err(), checkID(id)); err != nil {
			return err
		}

		read++
		bar.at(read)

		_, err := fmt.Fprintln(lines, id)

		return err
	}

	if im.query != "" {
		err = queryIDs(ctx, db, im.query, add)
	} else if err = im.readFile(add); err != nil {
		err = usageError{err}
	}

	if err != nil {
		return 0, err
	}

	return read, lines.Flush()
}

func (im importer) readFile(add func(id string) error) error {
	findColumn := func(lines []string) (layout, error) { return findLayout(lines, im.column) }

	if im.file == "-" {
		return readIDFile(im.in, findColumn, add)
	}

	file, err := os.Open(im.file)
	if err != nil {
		return err
	}

	return errors.Join(readIDFile(file, findColumn, add), file.Close())
}

// queryIDs calls add for each row, in a transaction that it rolls back.
func queryIDs(ctx context.Context, db *sql.DB, query string, add func(id string) error) error {
	tx, err := db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
	if err != nil {
		return err
	}

	defer func() { _ = tx.Rollback() }()

	rows, err := tx.QueryContext(ctx, query)
	if err != nil {
		return fmt.Errorf("--query: %w", err)
	}
	defer rows.Close()

	if columns, err := rows.Columns(); err == nil && len(columns) != 1 {
		return usage("--query returns %d columns instead of one", len(columns))
	}

	for n := 1; rows.Next(); n++ {
		id, err := scanID(rows)
		if err == nil {
			err = add(id)
		}

		if err != nil {
			return usage("--query: row %d: %w", n, err)
		}
	}

	return rows.Err()
}

func scanID(rows *sql.Rows) (string, error) {
	var value any
	if err := rows.Scan(&value); err != nil {
		return "", err
	}

	switch value := value.(type) {
	case nil:
		return "", errors.New("NULL is not an id")
	case string:
		return value, nil
	case []byte:
		return string(value), nil
	case int64:
		return strconv.FormatInt(value, 10), nil
	case uint64:
		return strconv.FormatUint(value, 10), nil
	default:
		return "", fmt.Errorf("a %T has no exact spelling: cast the column to text", value)
	}
}

func (im importer) write(ctx context.Context, ib *inbox.Inbox, spool io.Reader, total int64) (int64, error) {
	bar := im.progress("imported", total)
	defer bar.end()

	return ib.Import(ctx, func(yield func(inbox.Event, error) bool) {
		lines := bufio.NewScanner(spool)
		lines.Buffer(nil, math.MaxInt)

		for done := int64(0); lines.Scan(); done++ {
			bar.at(done)

			if !yield(inbox.Event{Consumer: im.consumer, Source: im.source, ID: lines.Text()}, nil) {
				return
			}
		}

		if err := lines.Err(); err != nil {
			yield(inbox.Event{}, err)
		}
	})
}

func (im importer) report(read, imported int64) (err error) {
	switch {
	case im.flags.json:
		err = im.printJSON(map[string]int64{"read": read, "imported": imported})
	case im.dryRun:
		_, err = fmt.Fprintf(im.out, "%d ids are valid; nothing was imported\n", read)
	default:
		_, err = fmt.Fprintf(im.out, "%d ids imported, %d already on record\n", imported, read-imported)
	}

	return err
}
