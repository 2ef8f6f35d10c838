package upkeep

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/identity"
)

// shardKeysDuty returns a duty (a periodic task of the upkeep) that warns of events whose deliveries went to different
// shards. The duty stays silent if its previous pass has already found all of these events.
func (u *Upkeep) shardKeysDuty() duty {
	var reported []identity.Key

	return duty{"shard keys", time.Minute, func(ctx context.Context) error {
		doubled, err := u.DB.FindOnSeveralShards(ctx)
		if err != nil {
			return err
		}

		isNew := func(key identity.Key) bool { return !slices.Contains(reported, key) }
		if i := slices.IndexFunc(doubled, isNew); i >= 0 {
			u.DB.Settings.Advice.WarnAlways(advice.UnstableShardKey,
				fmt.Errorf("%d of the latest events, such as %s", len(doubled), doubled[i]), u.fields())
		}

		reported = doubled

		return nil
	}}
}
