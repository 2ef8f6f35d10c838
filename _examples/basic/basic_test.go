package main

import (
	"context"
	"database/sql"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
)

const wantOutput = `delivered a payment of 500 cents 3 times
  booked: 500 cents
delivered a refund of 200 cents 2 times
  booked: -200 cents
delivered a payment of 99900 cents, whose last write fails
  poison: 99900 cents
2 entries, 2 receipts, 1 failure, and a balance of 300 cents
`

// TestMain lets a test run the program in a process with its own environment.
func TestMain(m *testing.M) {
	if os.Getenv("BASIC_RUN_MAIN") != "" {
		main()

		return
	}

	m.Run()
}

// This test needs the servers that `make test_full` starts.
func TestEachEventTakesEffectOnce(t *testing.T) {
	t.Parallel()

	for _, database := range []string{"sqlite", "postgres"} {
		for _, broker := range []string{"gochannel", "rabbitmq", "kafka", "nats"} {
			t.Run(database+" and "+broker, func(t *testing.T) {
				t.Parallel()

				dsn := ""
				if database == "postgres" {
					dsn = ownDatabase(t)
				}

				env := append(os.Environ(), "BASIC_RUN_MAIN=1", "DATABASE_URL="+dsn, "BROKER_URL="+brokerURL(t, broker),
					"TOPIC_PREFIX="+watermill.NewShortUUID())

				for range 2 { // the second run finds the tables and topics of the first
					cmd := exec.CommandContext(t.Context(), os.Args[0])
					cmd.Env = env

					output, err := cmd.CombinedOutput()
					if err != nil || string(output) != wantOutput {
						t.Fatalf("error: %v, output:\n%s\nwant:\n%s", err, output, wantOutput)
					}
				}
			})
		}
	}
}

func brokerURL(t *testing.T, broker string) string {
	t.Helper()

	switch broker {
	case "gochannel":
		return ""
	case "kafka":
		return "kafka://" + address(t, "INBOX_TEST_KAFKA")
	default:
		return address(t, "INBOX_TEST_"+strings.ToUpper(broker))
	}
}

// address returns a server's address. Without one, the test fails instead of being skipped, so that a broker that was
// not tested is noticed.
func address(t *testing.T, variable string) string {
	t.Helper()

	addr := os.Getenv(variable)
	if addr == "" {
		t.Fatalf("%s is not set: run `make test_full`, or set it to the address of a server that already runs", variable)
	}

	return addr
}

// ownDatabase creates a database, and drops it after the test.
func ownDatabase(t *testing.T) (dsn string) {
	t.Helper()

	shared := address(t, "INBOX_TEST_POSTGRES")
	name := "basic_" + strings.ToLower(watermill.NewShortUUID())

	execute(t, shared, `CREATE DATABASE "`+name+`"`)
	t.Cleanup(func() { execute(t, shared, `DROP DATABASE "`+name+`" WITH (FORCE)`) })

	u, err := url.Parse(shared)
	if err != nil {
		t.Fatalf("INBOX_TEST_POSTGRES must be a URL: %v", err)
	}

	u.Path = "/" + name

	return u.String()
}

func execute(t *testing.T, dsn, query string) {
	t.Helper()

	db, err := sql.Open("postgres", dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()

	if _, err := db.ExecContext(context.Background(), query); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
}
