package gate

import "time"

// Place is a transaction's admission. A nil Place stands for a handler that the gate does not count.
type Place struct {
	gate  Gate
	line  *line // set when the transaction begins to wait
	since time.Time
}

// Connected reports that the handler has its connection, or has failed to get it.
func (p *Place) Connected() {
	if p == nil {
		return
	}

	p.gate.update(func() { p.gate.connecting-- })
}

// Leave frees the place, and renews the waiting handlers' patience.
func (p *Place) Leave() {
	if p == nil {
		return
	}

	p.gate.update(func() {
		p.release()
		p.gate.progressed = time.Now()
	})
}

// Expel frees the place of a handler that has timed out. Unlike Leave, it does not renew the waiting handlers'
// patience, because the next handlers may time out too.
func (p *Place) Expel() {
	if p == nil {
		return
	}

	p.gate.update(p.release)
}

func (p *Place) release() {
	p.gate.queue.release(p)
	p.gate.admitted--
}
