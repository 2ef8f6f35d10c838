package retention_test

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
)

func TestOptions(t *testing.T) {
	t.Parallel()

	for name, test := range map[string]struct {
		opts  []inbox.Option
		names []string
	}{
		"retention shorter than a minute":        {[]inbox.Option{inbox.WithRetention(59 * time.Second)}, []string{"WithRetention(59s)", "1m"}},
		"negative retention":                     {[]inbox.Option{inbox.WithRetention(-time.Hour)}, []string{"WithRetention(-1h0m0s)"}},
		"dead-letter retention under a minute":   {[]inbox.Option{inbox.WithDeadLetterRetention(0)}, []string{"WithDeadLetterRetention(0s)"}},
		"refusing what is younger than a minute": {[]inbox.Option{inbox.WithRefuseOlderThan(time.Second)}, []string{"WithRefuseOlderThan(1s)"}},
		"refusing less than is kept": {
			[]inbox.Option{inbox.WithRefuseOlderThan(2 * time.Hour), inbox.WithRetention(time.Hour)},
			[]string{"WithRefuseOlderThan(2h0m0s)", "WithRetention(1h0m0s)"},
		},
		"no archive": {[]inbox.Option{inbox.WithArchive(nil)}, []string{"WithArchive"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			_, err := inbox.Schema(inbox.Postgres, test.opts...)
			require.ErrorNames(t, err, test.names...)
		})
	}
}
