package postgres

import (
	"context"
	"io"
	"testing"
)

// The types mirror pgx, with a variable type of batch and of results.
type (
	stdlibConn[Batch, Results any] struct{}
	pgxConn[Batch, Results any]    struct{}

	batch        struct{}
	changedBatch struct{}

	results interface {
		io.Closer
		Exec() (commandTag, error)
	}
	changedResults interface {
		io.Closer
		Exec(ctx context.Context) (commandTag, error)
	}
)

func (stdlibConn[B, R]) Conn() pgxConn[B, R] { return pgxConn[B, R]{} }

func (pgxConn[B, R]) SendBatch(context.Context, *B) (none R) { return none }

func (*batch) Queue(string, ...any) {}

func (*changedBatch) Queue(string, []any) {}

func TestHasBatchAPIChecksTheSignatures(t *testing.T) {
	t.Parallel()

	for conn, want := range map[any]bool{
		stdlibConn[batch, results]{}:        true,
		stdlibConn[changedBatch, results]{}: false,
		stdlibConn[batch, changedResults]{}: false,
		stdlibConn[struct{}, results]{}:     false,
		struct{}{}:                          false,
	} {
		if got := hasBatchAPI(conn); got != want {
			t.Errorf("%T: got %t, want %t", conn, got, want)
		}
	}
}
