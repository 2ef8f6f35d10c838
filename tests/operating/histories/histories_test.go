// Package histories_test mixes deliveries with every action of an operator, and checks four invariants after each step.
// Nothing is lost unasked, nothing is doubled unasked, erased data is gone, and a preview equals its action.
//
// Each step starts its own processes, so a history is the same in every run. The flags -seed and -histories select other
// histories, and -v prints which actions have met which states. storing/combinations tests the wirings instead.
package histories_test

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/leaks"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

const steps = 30

var (
	seed      = flag.Uint64("seed", 1, "selects the histories")
	histories = flag.Uint64("histories", 72, fmt.Sprint("the number of histories, each of ", steps, " steps; the engines take turns"))
)

func TestMain(m *testing.M) {
	running.SetParallel(4)
	leaks.Verify(m)
}

// pair is a state that an action has met.
type pair struct{ state, action string }

func TestHistories(t *testing.T) {
	t.Parallel()

	var met running.List[pair]

	t.Cleanup(func() { checkEveryStateWasMet(t, met.All()) })

	for number := range *histories {
		engines := testdb.Dialects(int(number / 3))

		testdb.ForEach(t, engines[number%3:][:1], fmt.Sprint(number), func(t *testing.T, db *testdb.DB) {
			h := newHistory(t, db, *seed, number)
			h.narrow()

			for range steps {
				h.step(&met)
				h.checkInvariants()
			}
		})
	}
}

// narrow gives a history one or two events of one consumer, and some of the actions. Rare sequences then become likely.
func (h *history) narrow() {
	h.consumer = pick(h, billing, billing, view, view, "")
	h.ids = pick(h, []string{"v1"}, []string{"v1", "v2"}, []string{timedID}, []string{unorderedID})

	if h.consumer == view {
		h.ids = pick(h, h.ids, []string{"v1", "v2"})
	}

	for _, a := range actions {
		if a.name == "deliver" || !h.oneIn(3) {
			h.actions = append(h.actions, slices.Repeat([]action{a}, a.weight)...)
		}
	}
}

func (h *history) step(met *running.List[pair]) {
	a := pick(h, h.actions...)
	key, e := h.pickTarget()

	for _, state := range h.statesOf(key) {
		met.Add(pair{state, a.name})
	}

	a.run(h, key, e)
}

// pickTarget prefers a record, so that the steps of a history meet.
func (h *history) pickTarget() (inbox.Key, event) {
	records := slices.DeleteFunc(sortedKeys(h.rows), func(key inbox.Key) bool { return !h.rows[key].isEvent() })
	if len(records) > 0 && !h.oneIn(3) {
		key := pick(h, records...)

		return key, h.rows[key].event
	}

	e := event{cmp.Or(h.consumer, pick(h, billing, view)), pick(h, h.ids...)}
	if h.rows[e.key(source)].isEvent() {
		return e.key(source), e
	}

	return e.key(h.source), e
}

// statesOf returns a key's state, and the names of the flags and optional parts that its entry has.
func (h *history) statesOf(key inbox.Key) []string {
	entries := testdb.Entries(h.t, h.operator, inbox.Filter{Keys: []inbox.Key{key}})
	if len(entries) == 0 {
		return []string{"unrecorded"}
	}

	states := []string{string(entries[0].State)}

	for field, value := range reflect.ValueOf(entries[0]).Fields() {
		if isKind(field) && !value.IsZero() {
			states = append(states, field.Name)
		}
	}

	return states
}

func isKind(field reflect.StructField) bool {
	return field.Type.Kind() == reflect.Bool || field.Type.Kind() == reflect.Pointer || field.Name == "UnpublishedSince"
}

// checkEveryStateWasMet fails if the library has a state or a kind of letter that no history has reached.
func checkEveryStateWasMet(t *testing.T, met []pair) {
	t.Helper()

	actionsOf := make(map[string][]string)
	for _, p := range met {
		actionsOf[p.state] = append(actionsOf[p.state], p.action)
	}

	for _, state := range slices.Sorted(maps.Keys(actionsOf)) {
		t.Logf("%s: %s", state, strings.Join(slices.Compact(slices.Sorted(slices.Values(actionsOf[state]))), ", "))
	}

	if selectsSome := strings.Contains(flag.Lookup("test.run").Value.String(), "/"); t.Failed() || selectsSome || testing.Short() {
		return
	}

	declarations, err := os.ReadFile("../../../repository.go")
	require.OK(t, err)

	var wanted []string

	for _, found := range regexp.MustCompile(`State = "([\w-]+)"`).FindAllStringSubmatch(string(declarations), -1) {
		wanted = append(wanted, found[1])
	}

	for field := range reflect.TypeFor[inbox.Entry]().Fields() {
		if isKind(field) {
			wanted = append(wanted, field.Name)
		}
	}

	for _, state := range wanted {
		onlyInFilters := state == string(inbox.StateUnprocessed) || state == string(inbox.StateGivenUp)
		if actionsOf[state] == nil && !onlyInFilters {
			t.Errorf("no history has reached an entry with %s", state)
		}
	}
}

// unused has the methods of Inbox that no history calls, by the reason.
var unused = map[string]string{
	"changes no stored data":              "Activity Check CheckImport Consumers Health Migrations Partitions Rates Ready SearchMessages Stats",
	"is called by the tests' kit":         "Entries Middleware Migrate Publisher Run",
	"only adds a name to a used method":   "PauseAs RequeueEditedAs Resolve",
	"is a wiring of storing/combinations": "AddConsumerHandler AddHandler MarkConsumer Plugin WrapHandler",
	"changes only another inbox's tables": "CopyProcessed CopyUnfinished",
}

func TestEveryMethodOfInboxIsUsedOrHasAReason(t *testing.T) {
	t.Parallel()

	var sources string

	for _, name := range []string{"actions_test.go", "service_test.go"} {
		source, err := os.ReadFile(name)
		require.OK(t, err)

		sources += string(source)
	}

	listed := strings.Fields(strings.Join(slices.Collect(maps.Values(unused)), " "))

	for method := range reflect.TypeFor[*inbox.Inbox]().Methods() {
		isUsed := regexp.MustCompile(`(operator|ib|start\(\w+\))\.` + method.Name + `\b`).MatchString(sources)
		if isUsed == slices.Contains(listed, method.Name) {
			t.Errorf("Inbox.%s must either be called by an action, or be listed in unused", method.Name)
		}
	}
}
