package upkeep

import (
	"time"
)

// Long work only runs for a share of the time, to leave processors and disk to the consumers.
const (
	minPurgingShare = 0.1
	maxPurgingShare = 0.5
	longestRest     = 5 * time.Second // so that a batch that had to wait does not cause an endless pause
)

// restAfter returns the pause after a batch, for work that should run for a share of the time. With a share of 0.1, a
// batch that took 100 ms is followed by a pause of 900 ms.
func restAfter(took time.Duration, share float64) time.Duration {
	return min(time.Duration(float64(took)*(1/share-1)), longestRest)
}

// defaultShare returns the share of its time that a purge may work. It is a tenth at first. Once a pass has taken half
// of the interval between passes, the share grows up to a half, since purging must keep up with new events.
func defaultShare(elapsed, interval time.Duration) float64 {
	return min(max(minPurgingShare, minPurgingShare*2*elapsed.Seconds()/interval.Seconds()), maxPurgingShare)
}
