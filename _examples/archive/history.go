package main

import (
	"context"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/archive"
)

const (
	rowsPerDay = 100
	orders     = "orders"
	billing    = "billing"
)

var firstDay = time.Date(2024, time.December, 9, 0, 0, 0, 0, time.UTC)

// history is what the archive should contain.
type history struct {
	event   inbox.Event // with an id that contains its time
	legacy  inbox.Entry // with an id that does not
	rows    int
	letters int
}

// simulate archives the rows of a day every night. In a service, Inbox.Plugin does this if the inbox has the option
// inbox.WithArchive(store.Write).
func simulate(ctx context.Context, store *archive.Archive, nights int) (h history, err error) {
	for night := range nights {
		rows := rowsOfDay(night)

		if err := store.Write(ctx, rows); err != nil {
			return h, err // the rows stay in the database
		}

		switch night {
		case 3:
			h.event, h.legacy = rows[41].Event, rows[42]
		case 99:
			if err := store.Write(ctx, rows); err != nil { // as if the process had died before it deleted them
				return h, err
			}
		}

		h.rows += len(rows)
		h.letters += len(rows) - rowsPerDay
	}

	return h, nil
}

func rowsOfDay(night int) (rows []inbox.Entry) {
	day := firstDay.AddDate(0, 0, night)

	for i := range rowsPerDay {
		at := day.Add(time.Duration(i) * 14 * time.Minute)

		id := idOf(at, night, i)
		if i%7 == 0 {
			id = fmt.Sprintf("order-%d", night*rowsPerDay+i) // as an old producer numbers them
		}

		rows = append(rows, row(id, at))
	}

	if night%100 == 50 {
		rows = append(rows, deadLetter(row(idOf(day, night, rowsPerDay), day)))
	}

	return rows
}

func row(id string, at time.Time) inbox.Entry {
	ev := inbox.Event{Consumer: billing, Source: orders, ID: id, Type: "order_placed"}

	return inbox.Entry{
		Key: inbox.KeyOf(ev), Event: ev, State: inbox.StateProcessed,
		ReceivedAt: at.Add(30 * time.Millisecond), ProcessedAt: at.Add(40 * time.Millisecond),
	}
}

func deadLetter(e inbox.Entry) inbox.Entry {
	e.State, e.ProcessedAt, e.DeadAt = inbox.StateDead, time.Time{}, e.ReceivedAt.Add(2*time.Hour)
	e.Topic, e.Attempts, e.LastError = orders, 20, "customer has no address"
	e.Message = message.NewMessage(e.Event.ID, message.Payload(`{"customer":"ann","amount_cents":1000}`))

	return e
}

// idOf returns a UUIDv7 that is the same in each run.
func idOf(at time.Time, night, i int) string {
	ms := uint64(at.UnixMilli())
	id := uuid.NewSHA1(uuid.NameSpaceOID, fmt.Appendf(nil, "%d/%d", night, i))
	id[0], id[1], id[2], id[3], id[4], id[5] = byte(ms>>40), byte(ms>>32), byte(ms>>24), byte(ms>>16), byte(ms>>8), byte(ms)
	id[6] = id[6]&0x0f | 0x70

	return id.String()
}
