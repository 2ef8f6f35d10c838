package running

import (
	"slices"
	"sync"
)

// List collects what handlers and hooks report. Its zero value is empty, and it is safe for concurrent use.
type List[T any] struct {
	mu    sync.Mutex
	items []T
}

// Add appends an item.
func (l *List[T]) Add(item T) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.items = append(l.items, item)
}

// All returns a copy of the items, in order.
func (l *List[T]) All() []T {
	l.mu.Lock()
	defer l.mu.Unlock()

	return slices.Clone(l.items)
}

// Take returns the items, and empties the list.
func (l *List[T]) Take() (items []T) {
	l.mu.Lock()
	defer l.mu.Unlock()

	items, l.items = l.items, nil

	return items
}
