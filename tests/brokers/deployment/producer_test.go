package deployment

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/tests/internal/process"
)

const (
	accounts = 16
	// burst is how many events of one account are published in a row, so that instances which shared an account would race.
	burst         = 2
	burstInterval = 100 * time.Millisecond
	// maxBacklog pauses the producer. On an overloaded machine, the backlog would otherwise grow with each step of a scenario.
	maxBacklog = 200
)

// producerSpec configures the producer.
type producerSpec struct {
	Route        route
	DSN, Effects string // for measuring the backlog
}

// event is the payload of a message.
type event struct {
	Number    int // counts the events of all accounts, from 0
	Published time.Time
}

// accountOf returns a message's ordering key.
func accountOf(msg *message.Message) string { return msg.Metadata.Get("account") }

// produce publishes events until it is stopped. It prints a line for each event that the broker has confirmed.
func produce(spec producerSpec) (err error) {
	db, err := sql.Open("postgres", spec.DSN)
	if err != nil {
		return err
	}
	defer db.Close()

	publisher, err := spec.Route.preset().NewPublisher()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, publisher.Close()) }()

	process.Ready()

	stopped := make(chan error)
	go func() { stopped <- process.UntilStopped() }()

	ticker := time.NewTicker(burstInterval)
	defer ticker.Stop()

	for number, handled := 0, 0; ; {
		select {
		case err := <-stopped:
			return err
		case <-ticker.C:
		}

		if number-handled >= maxBacklog {
			if err := db.QueryRowContext(context.Background(), "SELECT count(*) FROM "+spec.Effects).Scan(&handled); err != nil {
				return err
			}

			continue
		}

		for end := number + burst; number < end; number++ {
			payload, err := json.Marshal(event{Number: number, Published: time.Now()})
			if err != nil {
				return err
			}

			msg := message.NewMessage(watermill.NewUUID(), payload)
			msg.Metadata.Set("account", strconv.Itoa(number/burst%accounts))

			for publisher.Publish(spec.Route.Topic, msg) != nil { // a busy broker may miss the publisher's timeout
				<-ticker.C
			}

			fmt.Println("published")
		}
	}
}
