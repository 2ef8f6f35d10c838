package main

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/promql/parser"
)

// TestEveryAlertFires runs the program. It needs PostgreSQL at the address in INBOX_TEST_POSTGRES, which `make test_full`
// starts and sets.
func TestEveryAlertFires(t *testing.T) {
	t.Parallel()

	dsn := os.Getenv("INBOX_TEST_POSTGRES")
	if dsn == "" {
		t.Fatal("INBOX_TEST_POSTGRES is not set")
	}

	var stdout, stderr bytes.Buffer
	if code := run(t.Context(), []string{"-db", dsn}, &stdout, &stderr); code != exitOK {
		t.Fatalf("exit code %d, want %d\n%s%s", code, exitOK, &stdout, &stderr)
	}

	groups, errs := acceleratedRules{parser.NewParser(parser.Options{})}.Load(rulesFile, false, model.UTF8Validation)
	if len(errs) > 0 {
		t.Fatal(errs)
	}

	for _, rule := range groups.Groups[0].Rules {
		if !strings.Contains(stdout.String(), "firing   "+rule.Alert) {
			t.Errorf("%s did not fire\n%s", rule.Alert, &stdout)
		}
	}
}
