package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox"
)

// upkeepPage has the duties of the upkeep, and the tables that they look after.
type upkeepPage struct {
	inbox.Stats
	HasPurge   bool // some process purges, so it has a retention, even if this inbox has none
	Partitions []inbox.Partition
}

func (c *console) upkeep(ctx context.Context, _ *http.Request) (any, error) {
	stats, err := c.ib.Stats(ctx)
	if err != nil {
		return nil, err
	}

	found, err := c.ib.Partitions(ctx)
	if err != nil {
		return nil, err
	}

	stats.Retention = cmp.Or(stats.Retention, stats.RecordedRetention)
	hasPurge := slices.ContainsFunc(stats.Upkeep, func(u inbox.UpkeepStats) bool { return u.Duty == "purge" })

	return upkeepPage{Stats: stats, HasPurge: hasPurge, Partitions: found}, nil
}

// duties say what each duty of the upkeep does.
var duties = map[string]string{
	"purge":        "deletes events that are older than the retention",
	"dead letters": "discards old dead letters",
	"partitions":   "creates future partitions and drops expired partitions",
	"stale":        "reports events that stay unprocessed for too long",
}

// whyKept says why a partition is still there.
func whyKept(p inbox.Partition, retention time.Duration) string {
	switch {
	case p.To.IsZero():
		return "default partition"
	case p.To.After(time.Now()):
		return "receives new events"
	case p.Unprocessed:
		return "has unprocessed events or dead letters"
	case retention > 0 && time.Since(p.To) > retention && time.Since(p.NewestProcessed) > retention:
		return "expired; the next run drops it, unless it has an unpublished message"
	case retention > 0 && p.NewestProcessed.After(p.To):
		return "expires " + until(p.NewestProcessed.Add(retention))
	case retention > 0:
		return "expires " + until(p.To.Add(retention))
	default:
		return "complete"
	}
}
