package cli_test

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestMySQL(t *testing.T) {
	t.Parallel()

	for name, url := range map[string]string{"the DSN of the driver": "$1@tcp($2)/$3", "a URL": "mysql://$1@$2/$3"} {
		testdb.ForEach(t, []testdb.Engine{testdb.MySQL}, "is found by "+name, func(t *testing.T, db *testdb.DB) {
			s := newStation(t, db)
			s.bury(t, "e1", "e2")

			dsn := regexp.MustCompile(`(.*)@tcp\((.*)\)/(.*)\?.*`).ReplaceAllString(db.DSN, url)
			run := func(wantCode int, args ...string) string {
				c := exec.Command(binary, append(args, "--table", "inbox")...)
				c.Env = append(os.Environ(), "INBOX_DSN="+dsn)
				out, complaint := run(t, c, wantCode)

				return out + complaint
			}

			require.Contains(t, run(done, "dead"), "e1", "e2", "no such customer")
			require.Contains(t, run(done, "show", "e1", "--scan"), "no such customer")
			require.Contains(t, run(done, "requeue", "--all", "--yes"), "2")
			s.work(t)
			require.Contains(t, run(done, "status"), "billing   1 ")
			require.Contains(t, run(done, "purge", "--older-than=0s", "--yes"), "1")
			require.Contains(t, run(done, "migrate"), "nothing to do")
			require.Contains(t, run(done, "bench", "--duration=20ms"), "duplicates")

			dsn = strings.Replace(dsn, "root@", "root:top-secret@", 1)
			complaint := run(failed, "status")
			require.Contains(t, complaint, "denied")
			require.Equal(t, "it tells the password", strings.Contains(complaint, "top-secret"), false)
		})
	}
}
