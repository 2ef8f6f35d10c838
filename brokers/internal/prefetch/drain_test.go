package prefetch_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/brokers/internal/prefetch"
	"github.com/watermill-inbox/inbox/internal/core/ordering"
)

const timeout = 30 * time.Second

func TestDrain(t *testing.T) {
	t.Parallel()

	t.Run("dispatches nothing more and returns it", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
			src := s.open()
			s.offer(src, "", "1", "2", "3")
			synctest.Wait() // the first is being offered to nobody

			if abandoned := src.Drain(errRevoked, 0, timeout); abandoned != 0 {
				t.Errorf("%d abandoned", abandoned)
			}

			s.expect()
			s.expectTold("return 2", "return 3", "return 1")

			if s.offer(src, "", "4") != 0 || src.Add(src.Prepare(s.delivery("4", ""))) {
				t.Error("a message was taken in after the end")
			}
		})
	})

	t.Run("waits for running handlers, whose acks count", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
			src, marked := s.openMarked()
			s.offer(src, "", "0", "1")
			messages := s.expect("0", "1")

			go func() {
				time.Sleep(timeout / 2)
				messages[0].Ack()
				synctest.Wait()
				messages[1].Nack()
			}()

			begin := time.Now()
			src.Drain(errRevoked, timeout, timeout)

			if took := time.Since(begin); took != timeout/2 {
				t.Errorf("it took %s", took)
			}

			if marked.Load() != 1 {
				t.Errorf("marked %d, want 1", marked.Load())
			}

			s.expectTold("ack 0", "nack 1")
		})
	})

	t.Run("returns what has no key as soon as no handler has it", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
			src := s.open()
			s.offer(src, "", "1", "2")
			messages := s.expect("1", "2")
			s.offer(src, "", "3")
			synctest.Wait() // it is being offered to nobody

			go src.Drain(errRevoked, timeout, timeout)
			s.expectTold("return 3")
			messages[0].Nack()
			s.expectTold("return 3", "nack 1")
			messages[1].Ack()
			s.expectTold("return 3", "nack 1", "ack 2")
		})
	})

	t.Run("returns what it has interrupted, whatever the handler says then", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
			src := s.open()
			s.offer(src, "", "1", "2")
			messages := s.expect("1", "2")

			go func() {
				time.Sleep(timeout / 4)
				messages[0].Nack()
				<-messages[1].Context().Done()
				messages[1].Nack()
			}()

			src.Drain(errRevoked, timeout/2, timeout)
			s.expectTold("nack 1", "return 2")
		})
	})

	t.Run("gives back what was nacked as nacked, and once", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
			src := s.open()
			s.offer(src, "a", "1")
			s.offer(src, "b", "2")
			messages := s.expect("1", "2")
			messages[0].Nack()
			synctest.Wait()

			go src.Drain(errRevoked, 0, timeout)
			time.Sleep(2 * nackPause)
			s.expectTold() // it has a key, and others are running
			messages[1].Ack()
			s.expectTold("ack 2", "nack 1")
		})
	})

	// watermill-kafka 30: work went on after a rebalance while another owner had the partition.
	t.Run("ends contexts at once without grace, and tells why", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
			src := s.open()
			s.offer(src, "", "1")
			ctx := s.expect("1")[0].Context()

			go src.Drain(errRevoked, 0, timeout)
			synctest.Wait()

			if !errors.Is(context.Cause(ctx), errRevoked) || !errors.Is(context.Cause(ctx), ordering.ErrTakenBack) {
				t.Errorf("the context's cause is %v", context.Cause(ctx))
			}

			time.Sleep(timeout)
		})
	})

	// watermill 568, 669: shutdown cancelled handlers that were about to finish.
	t.Run("leaves contexts alone for the grace", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
			src := s.open()
			s.offer(src, "", "1")
			ctx := s.expect("1")[0].Context()

			go src.Drain(errRevoked, 10*time.Second, timeout)
			time.Sleep(10*time.Second - 1)
			synctest.Wait()

			if ctx.Err() != nil {
				t.Error("the context ended within the grace")
			}

			time.Sleep(time.Nanosecond)
			synctest.Wait()

			if ctx.Err() == nil {
				t.Error("the context has not ended after the grace")
			}

			time.Sleep(timeout)
		})
	})

	// parallel-consumer 894: an offset beyond what was done was committed after a rebalance.
	t.Run("an ack that comes later goes nowhere", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
			src, marked := s.openMarked()
			s.offer(src, "a", "0", "1")
			late := s.expect("0")[0]

			if abandoned := src.Drain(errRevoked, 0, timeout); abandoned != 1 {
				t.Errorf("%d abandoned, want 1", abandoned)
			}

			again, markedAgain := s.openMarked()
			s.offer(again, "a", "0", "1")
			first := s.expect("0")[0] // its window is empty, and its keys are open

			late.Ack()
			synctest.Wait()

			if marked.Load() != 0 || markedAgain.Load() != 0 {
				t.Errorf("marked %d and %d by an ack that came too late", marked.Load(), markedAgain.Load())
			}

			s.expect()
			first.Ack()
			s.expect("1")

			if markedAgain.Load() != 1 {
				t.Errorf("marked %d, want 1", markedAgain.Load())
			}

			s.expectTold("return 0", "return 1", "ack 0")
			again.Drop(errRevoked)
		})
	})

	t.Run("returns what has a key only when nobody works on the key any more", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
			src := s.open()
			s.offer(src, "a", "1", "2")
			s.offer(src, "", "3")
			messages := s.expect("1", "3")
			messages[1].Nack()
			synctest.Wait() // it pauses

			go src.Drain(errRevoked, time.Second, timeout)
			s.expectTold("nack 3")
			messages[0].Ack()
			s.expectTold("nack 3", "ack 1", "return 2")
			time.Sleep(nackPause)
			s.expectTold("nack 3", "ack 1", "return 2")
		})
	})

	t.Run("does not wait for an ack that the broker does not take", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
			s.broker.slow = make(chan struct{})
			src, marked := s.openMarked()
			s.offer(src, "", "0")
			s.expect("0")[0].Ack()
			synctest.Wait()
			src.Drain(errRevoked, 0, timeout)
			s.expectTold() // neither acked nor returned: nobody knows
			close(s.broker.slow)
			s.expectTold("ack 0")

			if marked.Load() != 0 {
				t.Errorf("marked %d after the source was let go", marked.Load())
			}
		})
	})

	t.Run("returns nothing before it, while the broker still delivers", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
			src := s.open()
			s.offer(src, "", "1")
			running := s.expect("1")[0]
			s.offer(src, "", "2")

			go src.Wait(errRevoked, timeout, timeout)
			synctest.Wait()
			running.Ack()
			s.expect()
			s.expectTold("ack 1")
			src.Drain(errRevoked, 0, 0)
			s.expectTold("ack 1", "return 2")
		})
	})

	t.Run("is over when the source is dropped", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
			src := s.open()
			s.offer(src, "", "1", "2")
			s.expect("1", "2")

			go func() {
				time.Sleep(time.Second)
				src.Drop(errRevoked)
			}()

			begin := time.Now()
			src.Drain(errRevoked, 0, timeout)

			if took := time.Since(begin); took != time.Second {
				t.Errorf("it took %s", took)
			}

			s.expectTold()
		})
	})

	t.Run("dispatches no next message of a key, however many are waiting to take it", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 100}, func(s *subscription) {
			src := s.open()
			running := []*message.Message{}

			for key := range strings.SplitSeq("abcdefghijklmnop", "") {
				s.offer(src, key, key+"1", key+"2")
				running = append(running, s.expect(key+"1")...)
			}

			go src.Drain(errRevoked, 0, timeout)
			synctest.Wait()

			taken := make(chan *message.Message, 100)

			go func() {
				for msg := range s.Messages() {
					taken <- msg
				}
			}()

			for _, msg := range running {
				msg.Ack()
				synctest.Wait()
			}

			if len(taken) > 0 {
				t.Errorf("%d were dispatched after the end", len(taken))
			}
		})
	})

	t.Run("leaves its part of the window to the others", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 4}, func(s *subscription) {
			sources := s.Open(make([]prefetch.SourceOptions, 2)...)

			if n := s.offer(sources[0], "", "1", "2", "3", "4"); n != 3 {
				t.Errorf("%d taken in beside another source, want 3", n)
			}

			sources[1].Drain(errRevoked, 0, timeout)
			<-sources[0].Room()

			if n := s.offer(sources[0], "", "4", "5"); n != 1 {
				t.Errorf("%d taken in when the other was gone, want 1", n)
			}

			sources[0].Drop(errRevoked)
		})
	})

	t.Run("does not end what another source dispatches", func(t *testing.T) {
		t.Parallel()
		inBubble(t, prefetch.Options{Prefetch: 10}, func(s *subscription) {
			sources := s.Open(make([]prefetch.SourceOptions, 2)...)
			s.offer(sources[0], "", "1")
			s.offer(sources[1], "", "2")
			ctx := s.expect("1", "2")[1].Context()
			sources[0].Drain(errRevoked, 0, timeout)
			s.offer(sources[1], "", "3")
			s.expect("3")

			if ctx.Err() != nil {
				t.Error("the context of another source's message ended")
			}

			sources[1].Drop(errRevoked)
		})
	})
}

func TestLifetime(t *testing.T) {
	t.Parallel()

	synctest.Test(t, func(t *testing.T) {
		l := prefetch.NewLifetime()
		wait := func(ctx context.Context) { <-ctx.Done() }
		ctx, cancel := context.WithCancel(t.Context())

		if !l.Go(ctx, wait) || !l.Go(t.Context(), wait) {
			t.Fatal("it has not begun")
		}

		cancel()
		synctest.Wait()

		if l.Closed() {
			t.Error("the end of one Subscribe closed it")
		}

		go l.Close()
		l.Close()

		if !l.Closed() || l.Go(t.Context(), wait) {
			t.Error("it goes on after Close")
		}
	})
}
