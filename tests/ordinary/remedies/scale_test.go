package remedies_test

import (
	"testing"

	"github.com/watermill-inbox/inbox"
)

func TestBatchingWithTheRoutersMiddlewares(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "batching",
		sections: []string{"docs/scale.md#throughput-and-scale"},
		run: func(_ *testing.T, s *shop) string {
			s.open(inbox.WithBatching(256))
			s.start(s.chargeWithOutput)
			s.day()
			s.awaitOutputs()

			return s.outputSummary()
		},
		want: allOutputsOnce,
	}})
}
