package main

import (
	"bytes"
	"context"
	"database/sql"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
)

// The tests need servers, whose addresses are in INBOX_TEST_POSTGRES and INBOX_TEST_KAFKA: `make test_full` starts them and
// sets these.

func TestEveryReadingArrivesOnce(t *testing.T) {
	t.Parallel()

	for name, args := range map[string][]string{
		"broker in memory": {"-partitions", "1"},
		"Kafka":            {"-kafka", address(t, "INBOX_TEST_KAFKA")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			dsn := ownDatabase(t)

			for range 2 { // runs do not disturb each other
				code, stdout, stderr := runProgram(t.Context(), append(args, "-db", dsn, "-events", "3000")...)
				if code != exitOK {
					t.Fatalf("exit code %d, want 0\n%s%s", code, stdout, stderr)
				}

				for _, row := range []string{`  new +3000 +3000`, `rows +3000 +3000`, `  distinct +3000 +3000`} {
					if !regexp.MustCompile(`(?m)^` + row + `$`).MatchString(stdout) {
						t.Errorf("no row like %q:\n%s", row, stdout)
					}
				}

				if strings.Contains(stdout, "\n1 rows per INSERT") {
					t.Errorf("the messages were handled one by one:\n%s", stdout)
				}
			}
		})
	}
}

func TestLossAndDuplicatesAreNoticed(t *testing.T) {
	t.Parallel()

	for damage, result := range map[string]string{
		"missing": `NULL`,
		"changed": `(NEW.run, NEW.number, 0)::bulk_example.readings`,
		"doubled": `(NEW.run, 1, NEW.watt_hours)::bulk_example.readings`,
	} {
		t.Run(damage, func(t *testing.T) {
			t.Parallel()

			dsn := ownDatabase(t)
			execute(t, dsn, tables+`
				CREATE FUNCTION damage() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN
					IF NEW.number = 2 THEN RETURN `+result+`; END IF;
					RETURN NEW;
				END';
				CREATE TRIGGER damage BEFORE INSERT ON bulk_example.readings FOR EACH ROW EXECUTE FUNCTION damage()`)

			if code, stdout, stderr := runProgram(t.Context(), "-db", dsn, "-events", "10"); code != exitBroken {
				t.Errorf("exit code %d, want 1\n%s%s", code, stdout, stderr)
			}
		})
	}
}

func TestProgramCannotRun(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		args  []string
		wants string
	}{
		"no events":   {[]string{"-events", "0"}, "must be positive"},
		"no database": {[]string{"-db", "postgres://x@127.0.0.1:1/x?sslmode=disable"}, "-db: "},
		"no Kafka":    {[]string{"-db", ownDatabase(t), "-kafka", "127.0.0.1:1"}, "-kafka: "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			if code, stdout, stderr := runProgram(t.Context(), c.args...); code != exitFailed || !strings.Contains(stderr, c.wants) {
				t.Errorf("exit code %d, want 2 and %q\n%s%s", code, c.wants, stdout, stderr)
			}
		})
	}
}

// output is what a program writes. Clients of brokers may still write to their log after they were closed.
type output struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	return o.text.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()

	return o.text.String()
}

func runProgram(ctx context.Context, args ...string) (code int, stdout, stderr string) {
	var out, errs output
	code = run(ctx, args, &out, &errs)

	return code, out.String(), errs.String()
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
	name := "bulk_" + strings.ToLower(watermill.NewShortUUID())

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
