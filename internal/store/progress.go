package store

import "context"

type progressKey struct{}

// WithProgress returns a context with which each of the inbox's own transactions calls advanced after its commit. The
// operators' tools use these calls to tell long work from a wait. They may be concurrent.
func WithProgress(ctx context.Context, advanced func()) context.Context {
	return context.WithValue(ctx, progressKey{}, advanced)
}

// NoteProgress calls the function of [WithProgress], if ctx has one.
func NoteProgress(ctx context.Context) {
	if advanced, ok := ctx.Value(progressKey{}).(func()); ok {
		advanced()
	}
}
