package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"iter"
	"math"
	"os"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// fillSpool validates the ids of --query or of the file, and writes one per line to the spool, which is the temporary
// file that the later passes of an import read. It sets Read, Repeated, Skipped and Column in the result.
func (im importer) fillSpool(ctx context.Context, spool io.Writer) (result importResult, err error) {
	lines := bufio.NewWriter(spool)
	bar := im.progress("checked", unknownTotal)
	defer bar.end()

	var hashes []uint64 // to count repeated ids, in far less memory than the ids need

	seed := maphash.MakeSeed()

	add := func(id string) error {
		if err := errors.Join(ctx.Err(), checkID(id)); err != nil {
			return err
		}

		hashes = append(hashes, maphash.String(seed, id))
		result.Read++
		bar.at(result.Read)

		_, err := fmt.Fprintln(lines, id)

		return err
	}

	if im.query != "" {
		err = queryIDs(ctx, im.db, im.query, add) // im.open has set im.db
	} else {
		result.Column, err = im.readFile(add)
		if err != nil {
			err = usageError{err}
		}
	}

	if err != nil {
		return result, err
	}

	slices.Sort(hashes)
	result.Repeated = result.Read - int64(len(slices.Compact(hashes)))
	result.Skipped = im.rows.skipped

	return result, lines.Flush()
}

// checkID refuses values that no delivery would have as its id.
func checkID(id string) error {
	switch {
	case isNull(id):
		return fmt.Errorf("%q is not an id", bridge.Printable(id))
	case strings.ContainsFunc(id, func(r rune) bool { return r == utf8.RuneError || !unicode.IsPrint(r) }):
		return fmt.Errorf("%q is not printable text in UTF-8", bridge.Printable(id))
	default:
		return nil
	}
}

// isNull reports whether text stands for a missing value, including NULL as COPY, INTO OUTFILE and graphical clients
// write it.
func isNull(text string) bool {
	return bridge.IsPlaceholder(text) ||
		slices.Contains([]string{`\n`, "(null)", "[null]", "<null>"}, strings.ToLower(text))
}

// readFile calls add for each selected id in the file. It returns the name of the id column, or "" for a plain list.
func (im importer) readFile(add func(id string) error) (column string, err error) {
	text := im.in

	if im.file != "-" {
		file, err := os.Open(im.file)
		if err != nil {
			return "", err
		}
		defer file.Close()

		text = file
	}

	var (
		list    headerHint
		numbers rounding
	)

	r := idReader{
		add: func(id string) error {
			list.note(id)
			numbers.note(id)

			return add(id)
		},
		findColumn: func(header []string) (int, error) { return findIDColumn(header, im.rows.column) },
	}
	r.selects = func(cells []string) (bool, error) { return im.rows.selects(r.header, r.column, cells) }

	if im.rows.column != "" {
		r.noHeader = fmt.Errorf("the first %d lines have no header with the column %q", headLines, im.rows.column)
	}

	if err := r.read(text); err != nil {
		return "", err
	}

	if err := numbers.check(); err != nil && !im.force {
		return "", err
	}

	if r.header == nil {
		list.warn(im.err)

		return "", nil
	}

	if r.titles > 0 {
		fmt.Fprintf(im.err, "warning: skipped %s of text above the header\n", plural(int64(r.titles), "line"))
	}

	return r.header[r.column], nil
}

// readSpool returns an event for each id in the spool, from its beginning. doing is the word for the progress line,
// such as "imported".
func (im importer) readSpool(spool io.ReaderAt, doing string, total int64) iter.Seq2[inbox.Event, error] {
	return func(yield func(inbox.Event, error) bool) {
		bar := im.progress(doing, total)
		defer bar.end()

		lines := bufio.NewScanner(io.NewSectionReader(spool, 0, math.MaxInt64))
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
	}
}
