// Package registry records the settings behind each consumer's event keys, and reports changes that repeat or skip
// events. Handlers only note their consumer in memory; a timer talks to the database shortly afterwards
// (register.go).
//
// The records also protect the services that share a table. They say which service owns a consumer (ownership.go), and
// how long its rows must stay (retention.go).
package registry

import (
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/watermill-inbox/inbox/internal/store"
)

const (
	retryDelay  = time.Minute
	reportedFor = 24 * time.Hour // how long Conflicts returns a conflict
)

// Settings are the options of an inbox that are compared.
type Settings struct {
	Options           string        `json:"options"` // the names of the options that affect keys
	Retention         time.Duration `json:"retention"`
	HasFormerIdentity bool          `json:"-"`
	HasDefaultTable   bool          `json:"-"` // the inbox lacks WithTable

	// A stored record may lack DeadLetterRetention. It then does not say either whether its consumer archives.
	DeadLetterRetention *time.Duration `json:"dead_letter_retention,omitempty"`
	Archives            bool           `json:"archives,omitempty"`
}

// Registry registers the consumers of one inbox. Each consumer goes through these steps once per process:
//
//  1. Note sees the consumer's first message, and starts a timer.
//  2. register compares the consumer's settings with the stored records (see [record]), and replaces its own record.
//  3. If the comparison has found a [conflict], such as a changed topic, registerPending logs a warning.
//
// Registry is safe for concurrent use.
type Registry struct {
	// Runs reports whether this process runs the consumer with a printable name. The default is HasSeen.
	Runs func(name string) bool

	db       *store.DB
	settings Settings
	seen     sync.Map            // the printable names of the consumers that Note has seen
	writing  *semaphore.Weighted // serializes registrations, so that they use only one connection

	mu      sync.Mutex
	pending []sighting // the oldest first

	paths    pathEngine    // nil if consumers need no owner
	verdicts sync.Map      // verdict by printable name
	deciding chan struct{} // has an element during decide; unlike a mutex, it lets a waiting message be cancelled
}

// New returns a registry without connecting.
func New(db *store.DB, s Settings) *Registry {
	r := &Registry{db: db, settings: s, writing: semaphore.NewWeighted(1), deciding: make(chan struct{}, 1)}
	r.Runs = r.HasSeen

	if s.HasDefaultTable {
		r.paths, _ = db.Engine.(pathEngine)
	}

	return r
}
