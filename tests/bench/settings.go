package main

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

var sqlDrivers = map[string]string{"pq": "postgres", "pgx": "pgx"}

type settings struct {
	groups   words
	rounds   int
	duration time.Duration
	drivers  words
	flights  numbers
	rows     numbers
	shapes   words
	refills  int
	rtts     durations
	handlers words
	prefetch int
	brokers  words
	widths   numbers
	latency  time.Duration
	json     string
	profile  string
	postgres string

	command string // the command that measures the same
}

func parse(args []string) (settings, error) {
	var (
		set = settings{
			groups:   words{"adoption", "transactions", "batching", "joining", "cost", "pipeline"},
			rtts:     durations{0, time.Millisecond, 5 * time.Millisecond},
			handlers: workloadNames(),
			drivers:  words{"pq", "pgx"},
			flights:  numbers{1, 16},
			rows:     numbers{1_000_000, 10_000_000},
			shapes:   shapes,
			brokers:  words{"kafka", "rabbitmq", "nats"},
			widths:   numbers{1, 8, 64},
		}
		flags = flag.NewFlagSet("bench", flag.ExitOnError)
	)

	flags.Var(&set.groups, "group", "what to measure: all, or some of "+groupNames().String())
	flags.IntVar(&set.rounds, "rounds", 5, "rounds to take the median of; a single one does not warm up")
	flags.DurationVar(&set.duration, "duration", time.Second, "of one variant in one round")
	flags.Var(&set.drivers, "drivers", "database/sql drivers; brokers and many use the first; mysql is for adoption, ordering, transactions, batching, joining, rereading, contention, webquery, publishing, cost and coldstart")
	flags.Var(&set.flights, "flight", "transactions, joining, publishing: events in flight")
	flags.Var(&set.rows, "rows", "upkeep, steady, vacuum: rows in the tables")
	flags.Var(&set.shapes, "shape", "upkeep: ids with a time, without one, or partitions")
	flags.IntVar(&set.refills, "refills", 3, "upkeep: how often a table is purged again after as many events came as had left")
	flags.Var(&set.rtts, "rtt", "adoption, connector, pgxpool, ordering, batching, publishing, pipeline: times added to each round trip to the database")
	flags.Var(&set.handlers, "handlers", "batching: kinds of handlers")
	flags.IntVar(&set.prefetch, "prefetch", 512, "batching, pipeline: events in flight")
	flags.Var(&set.brokers, "brokers", "brokers: on which")
	flags.Var(&set.widths, "width", "brokers: partitions of Kafka, subscriptions elsewhere")
	flags.DurationVar(&set.latency, "latency", 0, "batching: how long to measure latency at each partial load; 0 for not at all")
	flags.StringVar(&set.json, "json", "", "`file` that gets the results, each in the place of an older one")
	flags.StringVar(&set.profile, "profile", "", "`folder` that gets profiles of an additional run of each variant: "+
		"processor time (.cpu) and allocations (.allocs) of this program, and the server's statements (.sql)")
	flags.StringVar(&set.postgres, "postgres", "", "cost: `URL` of an existing server, instead of a private server")

	if err := flags.Parse(args); err != nil {
		return set, err
	}

	set.command = command(flags)

	if slices.Equal(set.groups, words{"all"}) {
		set.groups = groupNames()
	}

	if set.rounds < 1 || set.duration <= 0 || set.prefetch < 1 {
		return set, fmt.Errorf("-rounds %d, -duration %s and -prefetch %d must be positive", set.rounds, set.duration, set.prefetch)
	}

	if set.postgres != "" && !slices.Equal(set.groups, words{"cost"}) {
		return set, errors.New("-postgres needs -group cost: the other groups need a private server")
	}

	known := groupNames()
	if slices.Contains(set.drivers, "mysql") {
		known = words{"adoption", "connector", "pgxpool", "ordering", "transactions", "batching", "joining", "rereading", "contention", "webquery", "publishing", "cost", "coldstart"}
	}

	return set, errors.Join(
		set.groups.among("group", known),
		set.drivers.among("drivers", words{"pq", "pgx", pipelined, "mysql"}),
		set.handlers.among("handlers", workloadNames()),
		set.shapes.among("shape", shapes),
		set.brokers.among("brokers", words{"kafka", "rabbitmq", "nats"}),
		words(strings.Split(set.widths.String(), ",")).among("width", words{"1", "8", "64"}),
	)
}

// command returns the command with which others can measure the same.
func command(flags *flag.FlagSet) string {
	var given []string

	flags.Visit(func(f *flag.Flag) {
		if f.Name != "json" && f.Name != "profile" && f.Name != "postgres" {
			given = append(given, "-"+f.Name+" "+f.Value.String())
		}
	})

	return "make bench ARGS='" + strings.Join(given, " ") + "'"
}

// words is a [flag.Value] for comma-separated words.
type words []string

func (w *words) Set(text string) error {
	*w = strings.Split(text, ",")

	return nil
}

func (w words) String() string { return strings.Join(w, ",") }

func (w words) among(flag string, known words) error {
	for _, word := range w {
		if !slices.Contains(known, word) {
			return fmt.Errorf("-%s %s: want some of %s", flag, w, known)
		}
	}

	return nil
}

// durations is a [flag.Value] for comma-separated durations.
type durations []time.Duration

func (d *durations) Set(text string) error {
	*d = nil

	for s := range strings.SplitSeq(text, ",") {
		duration, err := time.ParseDuration(s)
		if err != nil || duration < 0 {
			return errors.New("want durations with commas between them, such as 0,1ms")
		}

		*d = append(*d, duration)
	}

	return nil
}

func (d durations) String() string {
	texts := make(words, len(d))
	for i, duration := range d {
		texts[i] = duration.String()
	}

	return texts.String()
}

// numbers is a [flag.Value] for comma-separated numbers.
type numbers []int

func (n *numbers) Set(text string) error {
	*n = nil

	for s := range strings.SplitSeq(text, ",") {
		number, err := strconv.Atoi(s)
		if err != nil || number < 1 {
			return errors.New("want positive numbers with commas between them")
		}

		*n = append(*n, number)
	}

	return nil
}

func (n numbers) String() string {
	texts := make(words, len(n))
	for i, number := range n {
		texts[i] = strconv.Itoa(number)
	}

	return texts.String()
}
