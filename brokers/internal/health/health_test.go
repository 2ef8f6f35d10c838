package health_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/brokers/internal/health"
)

var errDown = errors.New("connection refused")

func TestAnOutageIsLoggedOnceAMinuteAndItsEndOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var monitor health.Monitor

		logger := watermill.NewCaptureLogger()
		s := monitor.Add("orders", logger, nil)
		s.Regained()

		for range 150 {
			s.Lost(errDown)
			time.Sleep(time.Second)
		}

		if err := monitor.Err(); !errors.Is(err, errDown) || !strings.Contains(err.Error(), `"orders"`) {
			t.Errorf("during the outage: %v", err)
		}

		s.Regained()
		s.Regained()

		if err := monitor.Err(); err != nil {
			t.Errorf("after the outage: %v", err)
		}

		logs := logger.Captured()
		if errs := logs[watermill.ErrorLogLevel]; len(errs) != 3 {
			t.Errorf("got %d errors, want 3: %v", len(errs), errs)
		}

		if infos := logs[watermill.InfoLogLevel]; len(infos) != 1 || infos[0].Fields["down_for"] != "2m30s" {
			t.Errorf("got %v, want one recovery after 2m30s", infos)
		}
	})
}

func TestEndedSubscriptionsFailOnlyIfNoneRemains(t *testing.T) {
	t.Parallel()

	var monitor health.Monitor

	if err := monitor.Err(); err != nil {
		t.Errorf("before the first subscription: %v", err)
	}

	logger := watermill.NewCaptureLogger()
	orders, refunds := monitor.Add("orders", logger, nil), monitor.Add("refunds", logger, nil)
	orders.End()
	orders.Lost(errDown)

	if err := monitor.Err(); err != nil || len(logger.Captured()) > 0 {
		t.Errorf("with one subscription left: %v, log %v", err, logger.Captured())
	}

	refunds.End()

	if monitor.Err() == nil {
		t.Error("no error without subscriptions")
	}
}

func TestAnAbortedSubscriptionFailsUntilItIsReplaced(t *testing.T) {
	t.Parallel()

	var monitor health.Monitor

	orders := monitor.Add("orders", watermill.NopLogger{}, nil)
	orders.Abort(errDown)
	orders.Regained()
	orders.End()
	monitor.Add("refunds", watermill.NopLogger{}, nil)

	if err := monitor.Err(); !errors.Is(err, errDown) {
		t.Errorf("after the abort: %v", err)
	}

	monitor.Add("orders", watermill.NopLogger{}, nil)

	if err := monitor.Err(); err != nil {
		t.Errorf("after subscribing again: %v", err)
	}
}
