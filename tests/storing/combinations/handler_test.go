package combinations_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// action is how a handler ends.
type action string

const (
	succeed    action = "succeed"
	fail       action = "fail"
	panics     action = "panic"
	reject     action = "Reject"
	retryAfter action = "RetryAfter"
	skip       action = "ErrSkip"
	timeOut    action = "time out" // returns the error of a query that has met its own deadline
	loop       action = "loop"     // times out, repeats the query until an error is a cancellation, and returns a bare cancellation
	tolerate   action = "tolerate" // continues after a statement that it has cancelled, which fails the attempt
	refuse     action = "refuse"   // writes without the context
	stricter   action = "stricter" // asks BeginTx for SERIALIZABLE, and ignores the error
	hang       action = "hang"     // ignores its context, and writes after its timeout
	outlast    action = "outlast"  // writes after the end of its context
	giveUp     action = "give up"  // returns nil at the end of its context
)

// script is the behaviour of the handler for one event. It only changes while the service is idle.
type script struct {
	action action
	early  bool // the action comes before the transactional part
	once   bool // the handler first calls a provider through Once
	undoes bool // the handler first writes in an InTx that fails
}

var errScripted = errors.New("scripted failure")

// Each write of the handler is a row with the payload that it got, or with one of these prefixes and the event's id.
const (
	forbiddenEffect = "forbidden " // must never be committed
	siblingEffect   = "shipped "
)

func payloadOf(id string) string { return "order " + id }
func editedOf(id string) string  { return "edited order " + id }
func alteredOf(id string) string { return "other order " + id }
func outputOf(id string) string  { return "<invoice " + id + ">" }

func customerOf(msg *message.Message) string { return msg.Metadata["customer"] }

// newHandler returns a handler that follows the scripts.
func (s *service) newHandler() message.HandlerFunc {
	write := s.newWriter()
	writeForbidden := inbox.Batch(func(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error {
		return s.insert(ctx, tx, forbiddenEffect+msgs[0].UUID)
	})

	return func(msg *message.Message) ([]*message.Message, error) {
		ctx, script := msg.Context(), s.scriptOf(msg.UUID)

		if s.has(ownAck) && (s.mode != ordinary || !script.early || s.has(ackedDrops)) {
			msg.Ack()
		}

		if s.has(ackedDrops) {
			if _, err := s.Inbox.DB().ExecContext(ctx, "UPDATE "+s.Table("effects")+" SET note = '' WHERE 1 = 0"); err != nil {
				return nil, err
			}
		}

		msg.Metadata.Set("effect", string(msg.Payload))
		clear(msg.Payload) // as decrypting in place would

		if script.once {
			if _, err := inbox.Once(ctx, "charge", func(context.Context) ([]byte, error) {
				s.note(msg.UUID, func(o *observation) { o.ProviderCalls++ })

				return nil, nil
			}); err != nil {
				return nil, err
			}
		}

		if script.undoes {
			_ = inbox.InTx(ctx, func(*sql.Tx) error {
				return errors.Join(writeForbidden(msg), s.send(ctx, forbiddenTopic, msg), errScripted)
			})
		}

		switch {
		case script.action == hang:
			<-s.hanging()

			return nil, inbox.InTx(ctx, func(tx *sql.Tx) error { return s.insert(ctx, tx, forbiddenEffect+msg.UUID) })
		case script.action == outlast, script.action == giveUp:
			s.outlasting <- struct{}{}

			<-ctx.Done()

			if script.action == giveUp {
				return nil, nil
			}

			return nil, s.insert(ctx, s.Inbox.DB(), forbiddenEffect+msg.UUID)
		case script.early && script.action != succeed:
			return nil, s.perform(ctx, script.action)
		}

		if err := write(msg); err != nil || !s.has(outputs) {
			return nil, err
		}

		return []*message.Message{message.NewMessage(msg.UUID, []byte(outputOf(msg.UUID)))}, nil
	}
}

// newWriter returns the transactional part of the handler.
func (s *service) newWriter() message.NoPublishHandlerFunc {
	switch {
	case s.has(boundSession):
		return func(msg *message.Message) error {
			bound := msg.Context().Value(sessionKey{}).(context.Context)
			if err := errors.Join(s.insert(bound, s.Inbox.DB(), msg.Metadata["effect"]), s.send(bound, sentTopic, msg)); err != nil {
				return err
			}

			return s.perform(msg.Context(), s.scriptOf(msg.UUID).action)
		}
	case s.has(repository):
		return func(msg *message.Message) error {
			tx, err := s.Inbox.DB().BeginTx(s.passed(msg.Context()), nil)
			if err != nil {
				return err
			}
			defer tx.Rollback() //nolint:errcheck // as repositories do

			if err := s.write(msg.Context(), tx, []*message.Message{msg}); err != nil {
				return err
			}

			return tx.Commit()
		}
	case s.has(batchHandler):
		return inbox.Batch(s.write)
	default:
		return func(msg *message.Message) error {
			return inbox.InTx(msg.Context(), func(tx *sql.Tx) error { return s.write(msg.Context(), tx, []*message.Message{msg}) })
		}
	}
}

// write performs actions with ctx, which in a batch belongs to the first message.
func (s *service) write(ctx context.Context, tx *sql.Tx, msgs []*message.Message) error {
	var target executor = tx
	if s.has(droppedContext) && !s.has(repository) {
		target = s.Inbox.DB()
	}

	for _, msg := range slices.Backward(msgs) {
		if err := errors.Join(s.insert(s.passed(ctx), target, msg.Metadata["effect"]), s.send(msg.Context(), sentTopic, msg)); err != nil {
			return err
		}

		if err := s.perform(ctx, s.scriptOf(msg.UUID).action); err != nil {
			return err
		}
	}

	return nil
}

// passed returns the context that the handler passes on in place of ctx.
func (s *service) passed(ctx context.Context) context.Context {
	if s.has(droppedContext) {
		return context.Background()
	}

	return ctx
}

func (s *service) send(ctx context.Context, topic string, cause *message.Message) error {
	if !s.has(publishing) {
		return nil
	}

	if !s.has(batchHandler) { // without its context, a message of Batch would belong to the batch's first event
		ctx = s.passed(ctx)
	}

	if s.has(bareMessages) {
		ctx = context.Background()
	}

	return s.events.Publish(topic, message.NewMessageWithContext(ctx, cause.UUID, []byte(outputOf(cause.UUID))))
}

type executor interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

func (s *service) insert(ctx context.Context, db executor, effect string) error {
	return s.WriteEffect(ctx, db, effect)
}

// cancellingValue cancels the statement whose argument it is.
type cancellingValue context.CancelFunc

func (cancel cancellingValue) Value() (driver.Value, error) {
	cancel()

	return nil, context.Canceled
}

func (s *service) querySlowly(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
	defer cancel()

	return s.Inbox.DB().QueryRowContext(ctx, s.SlowQuery()).Scan(new(string))
}

func (s *service) perform(ctx context.Context, a action) error {
	switch a {
	case timeOut:
		return s.querySlowly(ctx)
	case loop:
		for !errors.Is(s.querySlowly(ctx), context.Canceled) {
			if ctx.Err() != nil {
				return ctx.Err()
			}
		}

		return context.Canceled
	case tolerate:
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		_, _ = s.Inbox.DB().ExecContext(ctx, s.InsertEffect(), cancellingValue(cancel))

		return nil
	case refuse:
		return s.insert(context.Background(), s.Inbox.DB(), forbiddenEffect)
	case stricter:
		if tx, err := s.Inbox.DB().BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelSerializable}); err == nil {
			return tx.Commit()
		}

		return nil
	case fail:
		return errScripted
	case panics:
		panic(errScripted)
	case reject:
		return inbox.Reject(ctx, errScripted)
	case retryAfter:
		return inbox.RetryAfter(ctx, time.Hour, errScripted)
	case skip:
		return inbox.ErrSkip
	default:
		return nil
	}
}
