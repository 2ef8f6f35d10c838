package remedies_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/running"
)

func TestDeployment(t *testing.T) {
	t.Parallel()

	follow(t, []remedy{{
		name:     "probing the inbox",
		sections: []string{"docs/wiring.md#probes"},
		run:      probeAroundAnOutage,
		problem:  "ready in an outage: true",
		want:     "ready in an outage: false",
	}, {
		name:     "keeping records until the redelivery",
		sections: []string{"docs/rules.md#every-service"},
		run:      redeliverAfterTheCleanup,
		problem:  "8 effects, 8 repeated, 0 poisoned",
		want:     allOnce,
	}, {
		name:     "importing processed ids",
		sections: []string{"docs/renaming.md#moving-in-from-another-inbox"},
		run:      adoptWithProcessedIDs,
		problem:  "8 effects, 4 repeated, 0 poisoned",
		want:     allOnce,
	}})
}

func probeAroundAnOutage(t *testing.T, s *shop) string {
	s.open()
	require.Equal(t, "the day", s.runDay(s.charge), allOnce)

	isReady := s.router.IsRunning
	if s.follows {
		isReady = func() bool { return s.ib.Ready(t.Context()) == nil }
	}

	require.Eventually(t, "readiness before the outage", isReady)

	plugIn := s.outage.unplug()
	inOutage := isReady()

	plugIn()
	require.Eventually(t, "readiness after the outage", isReady)

	return fmt.Sprint("ready in an outage: ", inOutage)
}

// redeliverAfterTheCleanup lets a second process do the background work before the orders return a week later.
func redeliverAfterTheCleanup(t *testing.T, s *shop) string {
	s.open()
	s.router = running.NewRouter(t) // without the plugin
	s.start(s.charge)
	all := s.day()

	weekAgo := time.Now().AddDate(0, 0, -7).Format(time.DateOnly)
	s.db.Exec(t, fmt.Sprintf("UPDATE %s SET received_at = '%s', processed_at = '%[2]s'", s.db.Table("inbox"), weekAgo))

	retention := 24 * time.Hour
	if s.follows {
		retention = 30 * 24 * time.Hour
	}

	cleaner := s.newInstance()
	cleaner.open(inbox.WithRetention(retention))
	stop := cleaner.start(cleaner.charge)

	require.Eventually(t, "the cleanup", func() bool {
		stats, err := cleaner.ib.Stats(t.Context())
		require.OK(t, err)

		return slices.ContainsFunc(stats.Upkeep, func(u inbox.UpkeepStats) bool {
			return u.Duty == "purge" && !u.LastSuccess.IsZero()
		})
	})
	stop()
	s.deliver(all...)

	return s.summary()
}

func adoptWithProcessedIDs(t *testing.T, s *shop) string {
	s.open()
	s.start(s.charge)
	s.dayOfEditedOrders(func(order *message.Message) {
		if numberOf(order) >= wave {
			return
		}

		require.OK(t, s.charge(order)) // under the former inbox

		if s.follows {
			event := inbox.Event{Consumer: "billing", Source: "orders", ID: order.UUID}
			_, err := s.ib.Import(t.Context(), func(yield func(inbox.Event, error) bool) { yield(event, nil) })
			require.OK(t, err)
		}
	})

	return s.summary()
}
