package metrics

import (
	"sync"
)

// consumerLabels maps consumers to values of the label "consumer". The first max consumers get their own value, and all
// later consumers share one value, which limits the number of series. It is safe for concurrent use.
type consumerLabels struct {
	max   int
	onNew func(label string) // called for each new label

	mu    sync.RWMutex
	known map[string]string
}

// other is the label of consumers beyond the limit.
const other = "other"

// of returns a consumer's label, and assigns it if the consumer is new.
func (c *consumerLabels) of(consumer string) string {
	c.mu.RLock()
	label, ok := c.known[consumer]
	c.mu.RUnlock()

	if ok {
		return label
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if label, ok := c.known[consumer]; ok {
		return label
	}

	if len(c.known) >= c.max {
		return other
	}

	if c.known == nil {
		c.known = make(map[string]string)
	}

	c.known[consumer] = validUTF8(consumer)
	c.onNew(c.known[consumer])

	return c.known[consumer]
}
