// Command publisher is the released counterpart of fixture.Invoicing. It answers each of these lines with one line:
//
//	migrate    migrates the tables, and answers "ok"
//	check      answers "ok" if Ready passes and the command line would accept the tables
//	run        starts Inbox.Run, and answers "ok"
//	processes  answers with the state and the consumers of each process
//	sent       answers with the UUIDs that have gone out since the last delivery began
//	send ID    delivers an event to a handler that publishes "old invoice of ID", and answers with the UUIDs that have gone out
//	fail ID    the same while the broker is down
//	return ID  delivers an event to a handler that returns "old receipt of ID", and answers with the returned UUIDs
//
// The answer to a failure is its error.
package main

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
	_ "github.com/go-sql-driver/mysql"
	_ "github.com/lib/pq"
	_ "modernc.org/sqlite"

	"github.com/watermill-inbox/inbox"
)

var (
	driver  = flag.String("driver", "", "name of the SQL driver")
	dsn     = flag.String("dsn", "", "data source name")
	dialect = flag.Int("dialect", 0, "value of the inbox.Dialect")
	table   = flag.String("table", "", "name of the inbox")
	sharded = flag.Bool("sharded", false, "use the event's id as its shard key")
)

func main() {
	flag.Parse()

	options := []inbox.Option{
		inbox.WithTable(*table),
		inbox.WithSource(func(*message.Message) string { return "orders" }),
		inbox.WithConsumer(func(*message.Message) string { return "billing" }),
	}
	if *sharded {
		options = append(options, inbox.WithShardKey(func(msg *message.Message) (string, error) { return msg.UUID, nil }))
	}

	s := &service{ib: must(inbox.New(must(sql.Open(*driver, *dsn)), inbox.Dialect(*dialect), options...))}
	s.publisher = must(s.ib.Publisher("invoices", s))

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		command, id, _ := strings.Cut(lines.Text(), " ")

		answer, err := s.run(context.Background(), command, id)
		if err != nil {
			answer = fmt.Sprintf("error: %q", err)
		}

		fmt.Println(answer)
	}
}

// service is also its own broker.
type service struct {
	ib        *inbox.Inbox
	publisher message.Publisher

	isDown bool
	sent   message.Messages
}

func (s *service) run(ctx context.Context, command, id string) (string, error) {
	switch command {
	case "migrate":
		return "ok", s.ib.Migrate(ctx)
	case "run":
		go func() { log.Fatal(s.ib.Run(ctx)) }()

		return "ok", nil
	case "sent":
		return strings.Join(s.sent.IDs(), ", "), nil
	case "processes":
		return s.describeProcesses(ctx)
	case "check":
		m, err := s.ib.Migrations(ctx)
		if err == nil && (m.Applied != m.Known || m.Pending != "") {
			err = fmt.Errorf("version %d instead of %d", m.Applied, m.Known)
		}

		return "ok", errors.Join(err, s.ib.Ready(ctx))
	}

	s.isDown, s.sent = command == "fail", nil

	returned, err := s.ib.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		if command == "return" {
			return message.Messages{message.NewMessage("old receipt of "+id, nil)}, nil
		}

		return nil, s.publisher.Publish("invoices", message.NewMessageWithContext(msg.Context(), "old invoice of "+id, nil))
	})(message.NewMessage(id, nil))

	return strings.Join(append(s.sent, returned...).IDs(), ", "), err
}

func (s *service) describeProcesses(ctx context.Context) (string, error) {
	processes, err := s.ib.Processes(ctx)

	var described []string

	for _, p := range processes {
		var names []string
		for _, c := range p.Consumers {
			names = append(names, c.Consumer)
		}

		described = append(described, fmt.Sprint(p.State, " ", names))
	}

	slices.Sort(described)

	return strings.Join(described, ", "), err
}

func (s *service) Publish(_ string, messages ...*message.Message) error {
	if s.isDown {
		return errors.New("the broker is down")
	}

	s.sent = append(s.sent, messages...)

	return nil
}

func (*service) Close() error { return nil }

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}

	return value
}
