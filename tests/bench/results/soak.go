package results

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"time"
)

// Soak is what `make soak` has measured.
type Soak struct {
	Date    time.Time `json:"date"`
	Command string    `json:"command"`
	Samples []Sample  `json:"samples"`
}

// Sample is the state of everything at one time, and what has happened since the sample before.
type Sample struct {
	Minutes    float64 `json:"minutes"` // since the start
	Effects    float64 `json:"effects"` // a second
	Median     float64 `json:"p50_ms"`  // latency from the making of an event to its effect
	Slow       float64 `json:"p99_ms"`
	Backlog    float64 `json:"backlog"`   // stored messages that are not done
	DeadRows   float64 `json:"dead_rows"` // of the tables of all inboxes
	TableMB    float64 `json:"table_mb"`
	IndexMB    float64 `json:"index_mb"`
	WAL        float64 `json:"wal_bytes"` // an effect
	MemoryMB   float64 `json:"memory_mb"` // of a service that runs all the time
	Goroutines float64 `json:"goroutines"`
}

var digits = regexp.MustCompile(`(\.\d\d)\d+`)

// Write writes a file with a line for each sample.
func (s Soak) Write(path string) error {
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}

	text = digits.ReplaceAll(text, []byte("$1"))
	text = bytes.ReplaceAll(text, []byte(`{"minutes":`), []byte("\n"+`{"minutes":`))

	return os.WriteFile(path, append(text, '\n'), 0o644)
}
