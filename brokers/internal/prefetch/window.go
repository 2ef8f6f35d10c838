package prefetch

// window limits the number of unfinished entries of a subscription. Half of it is divided among the sources, so that a
// slow partition never stops the others. The other half goes to whichever sources have messages. As with Watermill's
// own subscribers, each source has room for at least one entry, even if the limit is lower than the number of sources.
//
// For example, with a limit of 16 and four sources, each source has 2 places of its own, and 8 places are shared.
type window struct {
	limit   int
	sources int
	shared  int // entries beyond the sources' reserved places
}

// own returns the number of places that are reserved for each source.
func (w *window) own() int { return max(1, w.limit/(2*max(1, w.sources))) }

// room reports whether a source may add an entry. used is the source's current number of entries.
func (w *window) room(used int) bool {
	return used < w.own() || w.shared < w.limit-w.sources*w.own()
}

// take counts a new entry of a source. others is the number of the source's other entries.
func (w *window) take(others int) {
	if others >= w.own() {
		w.shared++
	}
}

// free undoes take.
func (w *window) free(others int) {
	if others >= w.own() {
		w.shared--
	}
}

// resize is called when a source is added or removed. used has each source's current number of entries.
func (w *window) resize(sources int, used []int) {
	w.sources = sources
	w.shared = 0

	for _, n := range used {
		w.shared += max(0, n-w.own())
	}
}
