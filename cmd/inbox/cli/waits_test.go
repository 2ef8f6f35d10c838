package cli

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyACheckWithoutAnswersIsCutOff(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		isCheck, isBusy, advances bool
		takes                     time.Duration
		reports                   bool
	}{
		"a check without answers":         {isCheck: true, isBusy: true, takes: 5 * time.Minute, reports: true},
		"a check that advances":           {isCheck: true, isBusy: true, advances: true, takes: time.Hour},
		"a check that waits for its pipe": {isCheck: true, takes: time.Hour},
		"other work without answers":      {isBusy: true, takes: time.Hour, reports: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var said strings.Builder

			w := &waits{err: &said, patience: 10 * time.Second}
			w.isCheck.Store(c.isCheck)

			if c.isBusy {
				w.bucketCalls.Add(1)
			}

			began := time.Now()
			err := w.run(t.Context(), func(context.Context) { // ignores its context, as a driver may
				for time.Since(began) < time.Hour && sleep(t.Context(), 5*time.Second) {
					if c.advances {
						w.advance()
					}
				}
			})

			took := time.Since(began).Truncate(time.Minute)
			if took != c.takes || (err != nil) != (took < time.Hour) || (said.Len() > 0) != c.reports {
				t.Errorf("%s took %s, returned %v, and said %.100q", name, took, err, said.String())
			}
		})
	}
}
