package habits_test

import (
	"context"
	"testing"

	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestWithoutItsSourcesAProgramNamesACallInEachFile(t *testing.T) {
	t.Parallel()

	s := fixture.New(t, testdb.OpenWithEffects(t, testdb.Default()), fixture.Consumer("billing"))
	err := s.Handle("e1", func(context.Context) error { return deployedRepository(s) })

	require.ErrorNames(t, err, "the write at /missing/ent/create.go:11, called from /missing/repository.go:21, called from ", "site_test.go")
}

// The directives give these functions the files of another machine.

//line /missing/ent/create.go:10
func deployedCreate(s *fixture.Service) error {
	_, err := s.Inbox.DB().ExecContext(context.Background(), s.InsertEffect(), "e1")

	return err
}

//line /missing/repository.go:20
func deployedRepository(s *fixture.Service) error {
	return deployedCreate(s)
}
