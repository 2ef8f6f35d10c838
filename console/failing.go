package console

import (
	"cmp"
	"slices"

	"github.com/watermill-inbox/inbox"
)

// failingEventsOf lists each failing event of a consumer once, although a broker may deliver it to several processes in
// turn. The longest-failing event comes first.
func failingEventsOf(consumer string, processes []inbox.Process) (failing []inbox.FailingEvent) {
	for _, p := range processes {
		for _, e := range p.Failing {
			if e.Consumer != consumer {
				continue
			}

			i := slices.IndexFunc(failing, func(f inbox.FailingEvent) bool { return f.Key == e.Key })
			if i < 0 {
				failing = append(failing, e)
			} else {
				failing[i] = mergeFailures(failing[i], e)
			}
		}
	}

	slices.SortStableFunc(failing, func(a, b inbox.FailingEvent) int { return cmp.Compare(b.FailingFor, a.FailingFor) })

	return failing
}

// mergeFailures combines what two processes report of the same event. The arguments may be in either order. The result
// has the later error, and lasts from the first failure in either process to the last.
func mergeFailures(earlier, later inbox.FailingEvent) inbox.FailingEvent {
	if earlier.LastFailure.After(later.LastFailure) {
		earlier, later = later, earlier
	}

	later.Failures += earlier.Failures
	later.FailingFor = max(later.FailingFor, earlier.FailingFor+later.LastFailure.Sub(earlier.LastFailure))
	later.Expected = later.Expected || earlier.Expected

	return later
}

// failingConsumers returns the sorted names of the consumers that have failing events.
func failingConsumers(processes []inbox.Process) (names []string) {
	for _, p := range processes {
		for _, e := range p.Failing {
			names = append(names, e.Consumer)
		}
	}

	slices.Sort(names)

	return slices.Compact(names)
}
