package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

const modulePrefix = "github.com/watermill-inbox/"

// event is a line of `go test -json`, see `go doc test2json`.
type event struct {
	Action, Package, Test, Output, Key, Value string
	Elapsed                                   float64
}

// test is a test or subtest. The test with the empty name stands for its package.
type test struct {
	parent      *test
	result      string // pass, fail or skip; run until it has ended
	output      strings.Builder
	servers     []string
	omitted     bool // the run lacks a server that the test asked for
	hasSubtests bool
	blamed      bool // a subtest has failed
}

// usedServers includes the servers of the test's parents.
func (t *test) usedServers() []string {
	var names []string
	for ; t != nil; t = t.parent {
		names = append(names, t.servers...)
	}

	slices.Sort(names)

	return slices.Compact(names)
}

// suite has the tests of a package, by name.
type suite map[string]*test

// get adds the test if it is new.
func (s suite) get(name string) *test {
	if s[name] != nil {
		return s[name]
	}

	t := &test{}

	for parent := name; t.parent == nil && parent != ""; { // a subtest's own name may contain slashes
		parent = parent[:max(0, strings.LastIndex(parent, "/"))]
		if t.parent = s[parent]; t.parent != nil {
			t.parent.hasSubtests = true
		}
	}

	s[name] = t

	return t
}

// report counts only tests without subtests, and only if they were not omitted.
type report struct {
	out      io.Writer
	times    io.Writer // gets a line with the seconds and the name of each package
	suites   map[string]suite
	byServer map[string]int
	passed   int
	skipped  int
	failures []string
}

func newReport(out, times io.Writer) *report {
	return &report{out: out, times: times, suites: make(map[string]suite), byServer: make(map[string]int)}
}

func (r *report) add(e event) {
	if e.Package == "" {
		fmt.Fprint(r.out, e.Output)

		return
	}

	if r.suites[e.Package] == nil {
		r.suites[e.Package] = make(suite)
	}

	t := r.suites[e.Package].get(e.Test)

	switch e.Action {
	case "run":
		t.result = e.Action
	case "output":
		if !strings.HasPrefix(e.Output, "=== ") {
			t.output.WriteString(e.Output)
		}
	case "attr":
		t.omitted = t.omitted || e.Key == servers.OmittedAttr
		if e.Key == servers.UsedAttr {
			t.servers = append(t.servers, e.Value)
		}
	case "pass", "fail", "skip":
		r.endTest(e, t)
	}
}

func (r *report) endTest(e event, t *test) {
	t.result = e.Action
	name := strings.TrimPrefix(e.Package, modulePrefix)

	if e.Test == "" {
		r.endPackage(name, r.suites[e.Package], e.Elapsed)
		delete(r.suites, e.Package)

		return
	}

	if t.result == "fail" {
		r.fail(name+" "+e.Test, t)
	}

	if isOmitted := t.omitted && len(t.usedServers()) == 0; !t.hasSubtests && !isOmitted {
		r.count(t)
	}

	// go test attributes a crash, or the stacks after a SIGQUIT, to the parallel test that has ended last. Keep the
	// lines after the test's verdict for its package.
	if t.result != "fail" {
		_, verdict, _ := strings.Cut(t.output.String(), "--- "+strings.ToUpper(t.result)+": ")
		_, later, _ := strings.Cut(verdict, "\n")
		r.suites[e.Package].get("").output.WriteString(later)
	}

	t.output.Reset()
}

func (r *report) count(t *test) {
	switch t.result {
	case "skip":
		r.skipped++

		return
	case "pass":
		r.passed++
	}

	used := t.usedServers()
	if len(used) == 0 {
		used = []string{"other"}
	}

	for _, name := range used {
		r.byServer[name]++
	}
}

// fail prints a test's output, and records the failure unless a subtest has caused it.
func (r *report) fail(name string, t *test) {
	fmt.Fprint(r.out, t.output.String())

	if !t.blamed {
		r.failures = append(r.failures, name)
	}

	for parent := t.parent; parent != nil; parent = parent.parent {
		parent.blamed = true
	}
}

func (r *report) endPackage(name string, s suite, seconds float64) {
	fmt.Fprintf(r.times, "%.0f %s\n", seconds, name)

	switch whole := s[""]; {
	case whole.result == "fail":
		for _, testName := range slices.Sorted(maps.Keys(s)) { // a panic or a timeout leaves tests unfinished
			if testName != "" && s[testName].result != "pass" {
				fmt.Fprint(r.out, s[testName].output.String())
			}
		}

		r.fail(name, whole)
	case whole.hasSubtests:
		fmt.Fprintf(r.out, "ok  %-44s %6.1fs   %d passed so far\n", name, seconds, r.passed)
	}
}

// finish prints the summary. err is the command's error.
func (r *report) finish(note string, err error) {
	if err != nil && len(r.failures) == 0 {
		r.failures = append(r.failures, err.Error())
	}

	fmt.Fprintln(r.out)

	for _, name := range r.failures {
		fmt.Fprintln(r.out, "FAILED", name)
	}

	if len(r.byServer) > 0 {
		fmt.Fprintln(r.out, "Tests by server:", r.formatServers())
	}

	if r.skipped > 0 {
		fmt.Fprintln(r.out, "Skipped:", r.skipped)
	}

	if note != "" {
		fmt.Fprintln(r.out, note)
	}

	fmt.Fprintf(r.out, "%d passed, %d failed\n", r.passed, len(r.failures))
}

func (r *report) formatServers() string {
	names := slices.SortedFunc(maps.Keys(r.byServer), func(a, b string) int {
		return cmp.Or(cmp.Compare(r.byServer[b], r.byServer[a]), cmp.Compare(a, b))
	})

	for i, name := range names {
		names[i] = fmt.Sprintf("%s %d", name, r.byServer[name])
	}

	return strings.Join(names, ", ")
}
