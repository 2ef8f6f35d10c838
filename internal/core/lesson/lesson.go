// Package lesson keeps in the database which transaction settings a consumer's handler needs. The inbox learns these
// settings by repeating the handler, which repeats its remote calls. With a lesson, only the first process pays that.
//
// A lesson belongs to one executable. Another build may have another handler, to which READ COMMITTED gives wrong data.
//
// Each consumer has one note (see [store.Note]), with the lessons of its last few builds as a JSON array.
package lesson

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

// Lesson is what a process has learned about a handler. The zero value asks for nothing.
type Lesson struct {
	Guarded   bool               `json:"guarded,omitzero"`   // each statement gets a savepoint
	Turn      time.Duration      `json:"turn,omitzero"`      // how long goroutines wait for each other's transactions
	Isolation sql.IsolationLevel `json:"isolation,omitzero"` // only READ COMMITTED is kept
}

type entry struct {
	Build string `json:"build"`
	Lesson
}

// maxBuilds is enough for the builds that run side by side, as in a canary deployment on two architectures.
const maxBuilds = 4

// Load returns the lesson that this executable has saved for a consumer, or the zero value.
func Load(ctx context.Context, db *store.DB, consumer string) (Lesson, error) {
	if !isKept(db) {
		return Lesson{}, nil
	}

	querying, cancel := context.WithTimeout(ctx, db.Timing.Lesson)
	defer cancel()

	entries, err := store.Query(querying, db, func(tx *store.Tx) ([]entry, error) { return read(querying, db, tx, consumer) })
	if err != nil || len(entries) == 0 {
		return Lesson{}, err
	}

	if err := awaitHash(ctx); err != nil {
		return Lesson{}, err
	}

	if i := slices.IndexFunc(entries, isOfThisBuild); i >= 0 {
		return entries[i].Lesson, nil
	}

	return Lesson{}, nil
}

// Save replaces this executable's lesson for a consumer. It calls current under the note's lock, so the last of
// several concurrent calls saves the newest lesson.
func Save(ctx context.Context, db *store.DB, consumer string, current func() Lesson) error {
	if !isKept(db) || thisBuild() == "" {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, db.Timing.Lesson) // only now, because thisBuild may have taken long
	defer cancel()

	return db.Write(ctx, func(tx *store.Tx) error {
		if err := db.Upkeep.LockNote(ctx, tx, noteName(consumer)); err != nil {
			return err
		}

		entries, err := read(ctx, db, tx, consumer)
		if err != nil {
			return err
		}

		newest := entry{Build: thisBuild(), Lesson: current()}
		if newest.Isolation != sql.LevelReadCommitted {
			// With SERIALIZABLE, one rare event would make every process lock the rows that it reads.
			newest.Isolation = sql.LevelDefault
		}

		entries = slices.DeleteFunc(entries, isOfThisBuild)
		entries = slices.Insert(entries, 0, newest)

		text, err := json.Marshal(entries[:min(len(entries), maxBuilds)])
		if err != nil {
			return err
		}

		return db.Upkeep.WriteNotes(ctx, tx, []store.Note{{Name: noteName(consumer), Text: string(text)}})
	})
}

// isKept is false on SQLite, where a handler rarely has anything to learn, and a write would wait for all other writers.
func isKept(db *store.DB) bool { return !db.Settings.WithoutLessons && !db.Engine.OneWriter() }

func read(ctx context.Context, db *store.DB, tx *store.Tx, consumer string) (entries []entry, err error) {
	notes, err := db.Upkeep.Notes(ctx, tx, noteName(consumer))
	if err != nil || len(notes) == 0 {
		return nil, err
	}

	isValid := json.Unmarshal([]byte(notes[0].Text), &entries) == nil
	if !isValid { // a new note has no text
		return nil, nil
	}

	return entries, nil
}

// noteName has a hash, because a consumer's name may be too long, or contain the wildcards of a prefix.
func noteName(consumer string) string {
	return fmt.Sprintf("lesson %x", sha256.Sum256([]byte(consumer)))
}

func isOfThisBuild(e entry) bool { return e.Build == thisBuild() }
