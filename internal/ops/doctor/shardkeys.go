package doctor

import (
	"context"
	"fmt"
)

func (d Doctor) checkShardKeys(ctx context.Context) ([]Finding, error) {
	doubled, err := d.DB.FindOnSeveralShards(ctx)
	if len(doubled) == 0 {
		return nil, err
	}

	return []Finding{{
		Name:    "shard-key",
		Problem: fmt.Sprintf("several shards have handled %d of the latest events, such as %s", len(doubled), doubled[0]),
		Fix:     "check the effects of these events, and make WithShardKey return the same key for every delivery",
	}}, nil
}
