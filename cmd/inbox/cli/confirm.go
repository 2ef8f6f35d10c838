package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/watermill-inbox/inbox"
)

// confirmPurge warns if a purge would delete records that still protect against redeliveries. On a terminal, it also
// asks for confirmation unless --yes was given.
func (a *app) confirmPurge(ctx context.Context, ib *inbox.Inbox, age time.Duration) error {
	stats, err := ib.Stats(ctx)
	if err != nil {
		return err
	}

	safeAge := day // the default if no service has recorded a retention
	limit := "a day"
	if stats.RecordedRetention > 0 {
		safeAge = stats.RecordedRetention
		limit = "the services' retention of " + spellDuration(stats.RecordedRetention)
	}

	if age >= safeAge {
		return nil
	}

	fmt.Fprintf(a.err,
		"warning: --older-than is %s, less than %s: a deleted event is handled again if it is redelivered\n",
		spellDuration(age), limit)

	if a.flags.yes || !isTerminal(a.in) || !isTerminal(a.err) {
		return nil
	}

	count, err := countOlder(ctx, ib, age)
	if err != nil {
		return err
	}

	if !a.ask(ctx, fmt.Sprintf("Delete events older than %s; %s?", spellDuration(age), count)) {
		if err := ctx.Err(); err != nil {
			return err
		}

		return answerNo("nothing was deleted")
	}

	return nil
}

// countOlder describes how many records a purge would delete. On a large table the result is a lower bound.
func countOlder(ctx context.Context, ib *inbox.Inbox, age time.Duration) (string, error) {
	scan, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()

	var n int64

	for e, err := range ib.Entries(scan, inbox.Filter{State: inbox.StateProcessed, Brief: true}) {
		switch {
		case errors.Is(scan.Err(), context.DeadlineExceeded):
			return "at least " + plural(n, "record"), nil
		case err != nil:
			return "", err
		case time.Since(e.ProcessedAt) >= age && e.UnpublishedSince.IsZero():
			n++
		}
	}

	return plural(n, "record"), nil
}

// ask reports whether the user answers yes. End of input and Ctrl-C mean no.
func (a *app) ask(ctx context.Context, question string) bool {
	fmt.Fprintf(a.err, "%s [y/N] ", question)

	answers := make(chan string, 1)

	go func() {
		line, _ := bufio.NewReader(a.in).ReadString('\n')
		answers <- strings.ToLower(strings.TrimSpace(line))
	}()

	select {
	case answer := <-answers:
		return answer == "y" || answer == "yes"
	case <-ctx.Done():
		return false
	}
}
