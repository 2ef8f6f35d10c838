package remedies_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

func TestAJobThatShowsItsProgress(t *testing.T) {
	t.Parallel()

	const once = "users saw [1 1], map[100:1 50:1 result:1]"

	follow(t, []remedy{{
		name:     "instead of the middleware",
		sections: []string{"docs/handlers.md#who-must-see-the-work-before-the-handler-returns"},
		run:      runAJobTwice(),
		problem:  "users saw [0 0], map[100:1 50:1 result:1]",
		want:     once,
	}, {
		name:     "instead of leaving the handler out",
		sections: []string{"docs/store-then-process.md#a-job-that-shows-its-progress"},
		run:      runAJobTwice(inbox.WithoutHandlers("billing")),
		problem:  "users saw [1 1 2 2], map[100:2 50:2 result:2]",
		want:     once,
	}})
}

// watchedJob notes how many rows of each progress the users see at once.
type watchedJob struct {
	*shop

	seen []int
}

func (j *watchedJob) Work(_ context.Context, report func(percent int) error) ([]byte, error) {
	for _, percent := range []int{50, 100} {
		if err := report(percent); err != nil {
			return nil, err
		}

		j.seen = append(j.seen, j.db.Effects(j.t)[strconv.Itoa(percent)])
	}

	return []byte("result"), nil
}

func (j *watchedJob) SaveProgress(ctx context.Context, percent int) error {
	return j.write(ctx, strconv.Itoa(percent))
}

func (j *watchedJob) SaveResult(ctx context.Context, result []byte) error {
	return j.write(ctx, string(result))
}

// runAJobTwice delivers a job and its duplicate. A service that does not follow the advice has the options instead.
func runAJobTwice(otherwise ...inbox.Option) func(*testing.T, *shop) string {
	return func(t *testing.T, s *shop) string {
		var stop func()

		j, order := &watchedJob{shop: s}, newOrder(0)

		if s.follows {
			s.openOrdinary()
			s.middlewares = []message.HandlerMiddleware{inbox.FailuresOnly(nil), inbox.RecordErrors, inbox.PlainOnly(s.ib.Middleware)}
			stop = s.startStoredBilling(func(msg *message.Message) error { return runJob(msg.Context(), j) })
		} else {
			s.openOrdinary(otherwise...)
			stop = s.startCalm(j.runPlainly)
		}

		for range 2 {
			s.deliver(order)
			s.db.AwaitEmptyQueue(t)
		}

		stop()

		return fmt.Sprint("users saw ", j.seen, ", ", s.db.Effects(t))
	}
}

func (j *watchedJob) runPlainly(msg *message.Message) error {
	result, err := j.Work(msg.Context(), func(percent int) error { return j.SaveProgress(msg.Context(), percent) })
	if err != nil {
		return err
	}

	return j.SaveResult(msg.Context(), result)
}
