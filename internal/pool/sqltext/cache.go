package sqltext

import (
	"hash/maphash"
	"sync/atomic"
)

// maxCachedText keeps the cache below 2 MB. Longer texts usually contain their values, and so do not repeat.
const maxCachedText = 2 << 10

var (
	// cache has the latest statement for each hash value. It needs no lock and no eviction, and a collision only costs
	// a parse.
	cache     [1024]atomic.Pointer[Statement]
	cacheSeed = maphash.MakeSeed()
)

// Cached is [Parse] for texts that repeat. Callers share the result, and must not change it.
func Cached(text string) *Statement {
	slot := &cache[maphash.String(cacheSeed, text)%uint64(len(cache))]
	if known := slot.Load(); known != nil && known.Text == text {
		return known
	}

	parsed := Parse(text)
	if len(text) <= maxCachedText {
		slot.Store(&parsed)
	}

	return &parsed
}
