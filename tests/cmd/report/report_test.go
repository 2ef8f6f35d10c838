package main

import (
	"io"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
)

// reportOn runs the tests of testdata/sample that match a pattern.
func reportOn(pattern string, flags ...string) (string, error) {
	var out strings.Builder

	argv := append([]string{"go", "test", "-json", "-vet=off", "-count=1", "-run", pattern, "./testdata/sample"}, flags...)
	err := run(newReport(&out, io.Discard), "A note.", argv)

	return out.String(), err
}

func TestReportCountsNeitherParentsNorOmittedTests(t *testing.T) {
	t.Parallel()

	out, err := reportOn("Engines|Unit|Omitted")
	require.OK(t, err)

	_, summary, _ := strings.Cut(out, "\n\n")
	require.Equal(t, "summary", summary, "Tests by server: nats 2, other 1, postgres 1, sqlite 1\nA note.\n3 passed, 0 failed\n")
}

func TestReportShowsTheCauseOfAFailure(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct{ pattern, flag, cause, lastLine string }{
		"subtest":        {"Unit|Failure", "-short", "wrong balance", "1 passed, 1 failed"},
		"panic":          {"Panic", "-short", "panic: broken handler", "0 passed, 1 failed"},
		"late crash":     {"LateCrash", "-short", "panic: broken worker", "1 passed, 1 failed"},
		"compiler error": {"Unit", "-tags=broken", "undefined: missing", "0 passed, 1 failed"},
		"no test":        {"Omitted", "-short", "no test has run", "0 passed, 1 failed"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			out, err := reportOn(c.pattern, c.flag)
			if err == nil || !strings.Contains(out, c.cause) || !strings.HasSuffix(out, "\n"+c.lastLine+"\n") {
				t.Errorf("got error %v, want an error, %q and %q in:\n%s", err, c.cause, c.lastLine, out)
			}
		})
	}
}

func TestReportKeepsTheTimeOfEachPackage(t *testing.T) {
	t.Parallel()

	var times strings.Builder

	r := newReport(io.Discard, &times)
	r.add(event{Action: "pass", Package: modulePrefix + "inbox/fast", Test: "TestFast", Elapsed: 1})
	r.add(event{Action: "pass", Package: modulePrefix + "inbox/fast", Elapsed: 2.2})
	r.add(event{Action: "fail", Package: modulePrefix + "inbox/slow", Elapsed: 61.7})

	require.Equal(t, "times", times.String(), "2 inbox/fast\n62 inbox/slow\n")
}
