package remedies_test

import (
	"context"
	"database/sql"

	"github.com/watermill-inbox/inbox"
)

type job interface {
	Work(ctx context.Context, report func(percent int) error) (result []byte, err error)
	SaveProgress(ctx context.Context, percent int) error
	SaveResult(ctx context.Context, result []byte) error
}

func runJob(ctx context.Context, j job) error {
	result, err := j.Work(ctx, func(percent int) error { return j.SaveProgress(inbox.WithoutTx(ctx), percent) })
	if err != nil {
		return err
	}

	return inbox.InTx(ctx, func(*sql.Tx) error { return j.SaveResult(ctx, result) })
}
