package prefetch

// progress tracks the offset up to which all deliveries of a source are finished. Deliveries are numbered as they
// arrive, so it does not matter if the broker leaves out offsets (compacted records, control records).
//
// For example, take the records 10, 11 and 14. Finishing 11 changes nothing. Finishing 10 then moves the offset to 12,
// and finishing 14 moves it to 15.
type progress struct {
	first   uint64   // number of the oldest delivery that is not finished
	offsets []offset // one for each delivery from first on
}

// offset holds the broker's offset after a delivery, and whether that delivery is finished.
type offset struct {
	next     int64
	finished bool
}

// add adds the delivery with the next number. The first delivery has the number 0.
func (p *progress) add(next int64) { p.offsets = append(p.offsets, offset{next: next}) }

// finish records that a delivery is finished. If more deliveries from the beginning are now finished without a gap, it
// returns true and the offset after the last of them.
func (p *progress) finish(number uint64) (next int64, moved bool) {
	p.offsets[number-p.first].finished = true

	finished := 0
	for finished < len(p.offsets) && p.offsets[finished].finished {
		next = p.offsets[finished].next
		finished++
	}

	p.first += uint64(finished)
	p.offsets = p.offsets[finished:]

	return next, finished > 0
}

// distance returns the number of deliveries from the oldest unfinished one to the newest.
func (p *progress) distance() int { return len(p.offsets) }
