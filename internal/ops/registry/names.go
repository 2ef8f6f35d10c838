package registry

import (
	"context"
	"maps"
	"slices"
)

// Names returns the printable names of the consumers that any process has registered, in order.
func (r *Registry) Names(ctx context.Context) ([]string, error) {
	stored, _, err := r.read(ctx)

	return slices.Sorted(maps.Keys(stored)), err
}
