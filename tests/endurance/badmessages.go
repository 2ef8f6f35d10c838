package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/process"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

// Metadata keys of messages that make the handler misbehave.
const (
	poisonKey = "poison" // must become a dead letter; unless [rejected], it fails with the error code of an outage
	killerKey = "killer" // kills the process a few times, which are counted in the folder that the value names
)

// rejected is the value of poisonKey for a message that dies in its first attempt.
const rejected = "rejected"

// rejectEvery is the average number of batches for each rejected message, so that all faults meet dead letters.
const rejectEvery = 20

// kills is enough to make a stored message a suspect, and to kill the process once more while the message runs alone.
const kills = 3

func (s *stream) sendPoison() error { return s.send(newMarked(&s.poisoned, poisonKey, "true")) }

func (s *stream) sendKiller(dir string) error { return s.send(newMarked(&s.published, killerKey, dir)) }

// newMarked returns an event, and adds its id to sent.
func newMarked(sent *running.List[string], key, value string) *message.Message {
	msg := message.NewMessage(uuid.Must(uuid.NewV7()).String(), nil)
	msg.Metadata.Set(key, value)
	sent.Add(msg.UUID)

	return msg
}

// send publishes one message, and waits for a broker that is still recovering from the previous fault.
func (s *stream) send(msg *message.Message) (err error) {
	for began := time.Now(); time.Since(began) < startTimeout; time.Sleep(time.Second) {
		var publisher message.Publisher

		if publisher, err = s.publisher(); err == nil {
			err = errors.Join(publisher.Publish(topic, msg), publisher.Close())
		}

		if err == nil {
			break
		}
	}

	return err
}

// misbehave does to the handler's transaction or process what the message's metadata asks for.
func misbehave(msg *message.Message, tx *sql.Tx, e engine) error {
	if msg.Metadata.Get(poisonKey) == rejected {
		return inbox.Reject(msg.Context(), errors.New("the order is invalid"))
	}

	if msg.Metadata.Get(poisonKey) != "" {
		_, err := tx.ExecContext(msg.Context(), e.poison)

		return err
	}

	if dir := msg.Metadata.Get(killerKey); dir != "" {
		for n := range kills {
			if os.Mkdir(filepath.Join(dir, fmt.Sprint("kill-", msg.UUID, "-", n)), 0o755) == nil {
				return crashAndRestart()
			}
		}
	}

	return nil
}

const restartedVariable = "ENDURANCE_RESTARTED"

// crashAndRestart replaces the process with a new service. As in a crash, all memory and connections are lost without a shutdown.
func crashAndRestart() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}

	return syscall.Exec(self, os.Args, append(os.Environ(), restartedVariable+"=1"))
}

// supervise runs the service until it is stopped. A restart after a crash may coincide with another fault, and is then repeated.
func (spec serviceSpec) supervise() error {
	signal.Ignore(os.Interrupt) // a terminal's Ctrl-C is for the parent

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	go func() {
		_ = process.UntilStopped()

		cancel()
	}()

	err := spec.run(ctx)
	if err != nil && os.Getenv(restartedVariable) != "" && pause(ctx, time.Second) {
		fmt.Fprintln(os.Stderr, "restarting:", err)

		return crashAndRestart()
	}

	return err
}
