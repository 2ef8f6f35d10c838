// Package results reads and writes tests/bench/results.json, which has the results of the bench.
package results

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// File contains everything that was measured on one machine.
type File struct {
	Machine     Machine      `json:"machine"`
	Comparisons []Comparison `json:"comparisons"`
}

// Machine is the machine on which the servers, the consumers and the bench ran.
type Machine struct {
	Processors int               `json:"processors"`
	Model      string            `json:"model"`
	MemoryGB   int               `json:"memory_gb"`
	System     string            `json:"system"`
	Go         string            `json:"go"`
	Servers    map[string]string `json:"servers"` // versions by name
}

func (m Machine) String() string {
	var versions []string
	for _, name := range slices.Sorted(maps.Keys(m.Servers)) {
		versions = append(versions, name+" "+m.Servers[name])
	}

	return fmt.Sprintf("%d processors (%s), %d GB of memory, %s, %s, %s",
		m.Processors, m.Model, m.MemoryGB, m.System, m.Go, strings.Join(versions, ", "))
}

// Comparison is a set of contestants that took turns doing the same work.
type Comparison struct {
	Group       string       `json:"group"`
	Title       string       `json:"title"`
	Date        time.Time    `json:"date"`
	Command     string       `json:"command"`
	Rounds      int          `json:"rounds"`
	Contestants []Contestant `json:"contestants"`
}

// Contestant is a way to do the work.
type Contestant struct {
	Name    string    `json:"name"`
	Rate    Spread    `json:"rate"`          // events per second
	Ratio   Spread    `json:"ratio"`         // to the first contestant's rate in the same round
	Aim     float64   `json:"aim,omitempty"` // lowest acceptable median ratio
	CPU     CPU       `json:"cpu_percent"`
	WAL     float64   `json:"wal_bytes_per_event"`
	Calls   float64   `json:"handler_calls_per_event,omitempty"`
	Latency []Latency `json:"latency,omitempty"`

	Baseline      string  `json:"baseline,omitempty"` // a contestant other than the first, to which Aim then refers
	BaselineRatio Spread  `json:"baseline_ratio,omitzero"`
	RoundTrips    float64 `json:"round_trips_per_event,omitempty"`

	Requests       int64 `json:"web_requests,omitempty"` // in all rounds, including the failed requests
	FailedRequests int64 `json:"failed_web_requests,omitempty"`
}

// The contestants of the group adoption.
const (
	Before        = "before"
	After         = "inbox"
	Preset        = "preset"
	PresetAfter   = "preset, inbox"
	PresetBatched = "preset, batched"

	// The group connector adds these.
	ByHand          = "hand-written"
	Pipelined       = "pipelined"
	PresetByHand    = "preset, by hand"
	PresetPipelined = "preset, pipelined"
)

// Spread summarises the values of several rounds.
type Spread struct {
	Median float64 `json:"median"`
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
}

// CPU has the median processor time of each program, in percent of one processor.
type CPU struct {
	Consumer float64 `json:"consumer"` // the bench itself, which contains the consumers
	Database float64 `json:"database"`
	Broker   float64 `json:"broker"`
	Idle     float64 `json:"idle"`
}

// Latency is the time from when an event was due to be published until its commit, at a certain load. In the group
// requests, it is the time until a web request is answered or fails, and Load is 0.
type Latency struct {
	Load float64 `json:"load"` // share of the rate that the contestant reaches while events are published
	Rate float64 `json:"rate"` // the same load in events per second
	P50  Spread  `json:"p50_ms"`
	P99  Spread  `json:"p99_ms"`
}

// SpreadOf summarises the values of several rounds, with four digits.
func SpreadOf(values []float64) Spread {
	if len(values) == 0 {
		return Spread{}
	}

	sorted := slices.Sorted(slices.Values(values))
	median := (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2

	return Spread{Median: rounded(median), Min: rounded(sorted[0]), Max: rounded(sorted[len(sorted)-1])}
}

func rounded(value float64) float64 {
	value, _ = strconv.ParseFloat(strconv.FormatFloat(value, 'g', 4, 64), 64)

	return value
}

func (s Spread) String() string { return fmt.Sprintf("%.2f [%.2f %.2f]", s.Median, s.Min, s.Max) }

// Read returns the contents of a file. If there is no file, it returns an empty File.
func Read(path string) (f File, err error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return f, nil
	}

	if err == nil {
		err = json.Unmarshal(text, &f)
	}

	if err != nil {
		return f, fmt.Errorf("reading results: %w", err)
	}

	return f, nil
}

// Add writes a comparison to a file, and replaces an earlier one with the same title. It removes results of other
// machines, and of other versions of the servers, because they cannot be compared.
func Add(path string, m Machine, c Comparison) error {
	f, err := Read(path)
	if err != nil {
		return err
	}

	if !f.Machine.is(m) {
		f = File{}
	}

	servers := maps.Clone(m.Servers)
	maps.Copy(servers, f.Machine.Servers)
	f.Machine = m
	f.Machine.Servers = servers

	at := slices.IndexFunc(f.Comparisons, func(old Comparison) bool { return old.Group == c.Group && old.Title == c.Title })
	if at < 0 {
		f.Comparisons = append(f.Comparisons, c)
	} else {
		f.Comparisons[at] = c
	}

	text, err := json.Marshal(f)
	if err != nil {
		return err
	}

	// Each comparison and each contestant has its own line, so that diffs are readable.
	lines := strings.NewReplacer(`{"group":`, "\n"+`{"group":`, `{"name":`, "\n\t"+`{"name":`).Replace(string(text))

	return os.WriteFile(path, []byte(lines+"\n"), 0o644)
}

// is reports whether both are the same machine, as far as their servers' versions are known.
func (m Machine) is(other Machine) bool {
	for name, version := range other.Servers {
		if before, ok := m.Servers[name]; ok && before != version {
			return false
		}
	}

	m.Servers, other.Servers = nil, nil

	return m.String() == other.String()
}
