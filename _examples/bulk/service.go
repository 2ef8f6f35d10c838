package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/lib/pq"

	"github.com/watermill-inbox/inbox"
)

// About four transactions run at a time, and each can take a batch. So that the next batches are complete when a
// transaction ends, about as many messages must be in flight.
const (
	batch    = 1000
	prefetch = 4 * batch
)

func newInbox(ctx context.Context, db *sql.DB, opts ...inbox.Option) (*inbox.Inbox, error) {
	db.SetMaxOpenConns(20)
	db.SetMaxIdleConns(20)
	db.SetConnMaxIdleTime(time.Minute)

	opts = append(opts,
		inbox.WithTable("bulk_example.inbox"),
		inbox.WithBatching(batch),
		inbox.WithRetention(30*24*time.Hour),
		inbox.WithTxTimeout(40*time.Second),
	)

	ib, err := inbox.New(db, inbox.Postgres, opts...)
	if err != nil {
		return nil, err
	}

	return ib, ib.Migrate(ctx)
}

// addBilling passes each batch to a function such as insertReadings. The inbox stores and retries a failed message,
// which would otherwise hold up its partition.
func addBilling(router *message.Router, ib *inbox.Inbox, topic string, sub message.Subscriber,
	insert func(context.Context, *sql.Tx, []*message.Message) error,
) error {
	router.AddPlugin(ib.Plugin)

	_, err := ib.AddConsumerHandler(router, "billing", topic, sub, inbox.Batch(insert), inbox.WithoutOrder())

	return err
}

// reading is the event: what a meter has counted since its last one.
type reading struct {
	Run       string `json:"run"`
	Number    int    `json:"number"`
	WattHours int    `json:"watt_hours"`
}

const tables = `
SELECT pg_advisory_xact_lock(hashtext('bulk_example')); -- IF NOT EXISTS can fail if two processes run it at once
CREATE SCHEMA IF NOT EXISTS bulk_example;
CREATE TABLE IF NOT EXISTS bulk_example.readings (
	run        text NOT NULL,
	number     int  NOT NULL,
	watt_hours int  NOT NULL
);`

// insertReadings writes the rows of all messages with one INSERT. The table has no unique constraint, so handling an
// event twice would bill it twice.
//
// An error is enough to deal with a bad message: inbox.Batch then calls the function for each message alone, and the one that
// fails is retried.
func insertReadings(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error {
	runs, numbers, wattHours := make([]string, len(msgs)), make([]int, len(msgs)), make([]int, len(msgs))

	for i, msg := range msgs {
		var r reading
		if err := json.Unmarshal(msg.Payload, &r); err != nil {
			return fmt.Errorf("decoding a reading: %w", err)
		}

		runs[i], numbers[i], wattHours[i] = r.Run, r.Number, r.WattHours
	}

	_, err := tx.ExecContext(ctx, `INSERT INTO bulk_example.readings (run, number, watt_hours)
		SELECT * FROM unnest($1::text[], $2::int[], $3::int[])`, pq.Array(runs), pq.Array(numbers), pq.Array(wattHours))

	return err
}
