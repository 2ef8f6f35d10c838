package upkeep

import (
	"time"
)

// Long work only runs for a share of the time, to leave processors and disk to the consumers.
const (
	minPurgingShare = 0.1
	maxPurgingShare = 0.5
	longestRest     = 5 * time.Second // so that a step that had to wait does not cause an endless pause
)

// rest returns the pause after a step, for work that should run for a share of the time.
func rest(took time.Duration, share float64) time.Duration {
	return min(time.Duration(float64(took)*(1/share-1)), longestRest)
}

// defaultShare is a tenth at first. When a pass has taken half of the interval between passes it grows, up to a half,
// since purging must not fall behind the events that arrive.
func defaultShare(elapsed, interval time.Duration) float64 {
	return min(max(minPurgingShare, minPurgingShare*2*elapsed.Seconds()/interval.Seconds()), maxPurgingShare)
}
