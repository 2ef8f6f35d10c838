package running

import (
	"os"
	"strconv"

	"github.com/watermill-inbox/inbox"
)

// Batching returns the options that every inbox in the tests must have: WithBatching if INBOX_TEST_BATCHING is set (see
// .ci/run scenarios:batching), otherwise none.
func Batching() []inbox.Option {
	if n, err := strconv.Atoi(os.Getenv("INBOX_TEST_BATCHING")); err == nil {
		return []inbox.Option{inbox.WithBatching(n)}
	}

	return nil
}
