// Command monitoring causes every alert of metrics/alerts/rules.yml under a real Prometheus, and resolves it again:
//
//	go run . [-db DSN] [-rules FILE]
//
// It runs one service per alert, which has the problem that the alert is for, and a healthy service. The storage and the
// rule engine of Prometheus, from its Go module, get their metrics and evaluate the rules. The rules wait for minutes or
// hours. So here, one scrape counts as two minutes, and the program changes times in the tables to make rows older.
//
// The exit code is 0 on success, 1 if an alert did not fire, did not stop, or fired for the healthy service, or 2 if
// the program could not run.
//
// Outside the repository, pass a copy of rules.yml with -rules.
//
// Start reading in problems.go. These services are faulty on purpose, so copy the metrics from ../service instead.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
)

// Exit codes.
const (
	exitOK         = 0
	exitUnexpected = 1
	exitFailed     = 2
)

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)

	cancel()
	os.Exit(code)
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("monitoring", flag.ContinueOnError)
	flags.SetOutput(stderr)
	dsn := flags.String("db", "postgres://postgres@localhost:5432/postgres?sslmode=disable", "PostgreSQL `DSN`, as a URL")
	flags.StringVar(&rulesFile, "rules", rulesFile, "`file` with the alert rules")

	switch err := flags.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return exitOK
	case err != nil:
		return exitFailed
	}

	asExpected, err := demonstrate(ctx, *dsn, stdout)

	switch {
	case err != nil:
		fmt.Fprintln(stderr, "monitoring:", err)

		return exitFailed
	case !asExpected:
		return exitUnexpected
	default:
		return exitOK
	}
}
