package replay_test

import (
	"context"
	"crypto/rand"
	"errors"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/fixture"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

// The window has a stored message behind two handled events of its key, an edited event, and a mailed token.
func TestAWindowWithAStoredMessageAnEditAndAToken(t *testing.T) {
	t.Parallel()

	onKeyedPresets(t, func(t *testing.T, s *service) {
		view := &retriedView{service: s, history: newHistory(t, s.db)}
		since := mark(t)
		ib, stop := view.run("faulty")

		s.send("guest", "invite")
		s.send("edited", "typo")
		s.send("ordered", "v1", "v2", "v3")
		testdb.AwaitDead(t, ib, 1)
		s.inbox("inbox edit typo --consumer view --source "+s.topic+" --replace typo --with mended", 0, "")
		view.history.await("edited", "faulty mended")
		require.Eventually(t, "the token, and v3 to be stored", func() bool {
			unfinished := testdb.Unfinished(t, ib)

			return len(view.history.of("guest")) == 1 && len(unfinished) == 1 && unfinished[0].Event.ID == "v3"
		})
		stop()

		// Until the command has both answers, even --yes changes nothing.
		count := s.count(since)
		require.Contains(t, s.inbox(count, 1, "needs a decision"), "--unfinished delete", "--results keep")
		s.inbox(count+" --yes", 1, "nothing was forgotten")

		count += " " + quote(t, "--unfinished") + " delete " + quote(t, "--results") + " keep"
		told := s.forget(count, "4 events")

		quote(t, "Leave those of the edited events that the command names.")
		named := regexp.MustCompile(`the event "(.*?)" .* was edited`).FindStringSubmatch(told)
		require.Equal(t, "an event is named", named != nil, true)
		s.db.Exec(t, "DELETE FROM "+view.history.table+" WHERE event <> $1", named[1])
		s.rewind(since)
		view.run("corrected")

		for _, account := range []string{"ordered", "edited", "guest"} { // a new event runs behind its account's replay
			s.send(account, "new-"+account)
			view.history.await(account, "corrected new-"+account)
		}

		view.history.check("ordered", "corrected v1", "corrected v2", "corrected v3", "corrected new-ordered")
		view.history.check("edited", "faulty mended", "corrected new-edited")
		view.history.check("guest", slices.Concat(view.mailedTokens("corrected "), []string{"corrected new-guest"})...)
		require.Equal(t, "dead letters", len(testdb.Dead(t, ib)), 0)
	})
}

// retriedView runs under Inbox.AddConsumerHandler. Its faulty version rejects "typo", and keeps failing for "v3".
type retriedView struct {
	service *service
	history history
	mails   sync.Map // the provider's tokens, by idempotency key
}

func (v *retriedView) run(version string) (ib *inbox.Inbox, stop func()) {
	s := v.service
	stop = s.start(func(instance *fixture.Service, router *message.Router, sub message.Subscriber) {
		handle := func(msg *message.Message) (err error) {
			ctx, value := msg.Context(), string(msg.Payload)

			switch {
			case version == "faulty" && value == "typo":
				return inbox.Reject(ctx, errors.New("a typo"))
			case version == "faulty" && value == "v3":
				return errors.New("the bug")
			case value == "invite":
				if value, err = v.invite(ctx); err != nil {
					return err
				}
			}

			return v.history.write(ctx, instance, accountOf(msg), msg.UUID, version+" "+value)
		}

		ib = instance.Inbox
		_, err := ib.AddConsumerHandler(router, "view", s.topic, sub, handle,
			inbox.WithBackoff(time.Second, time.Second), inbox.WithMaxAttempts(1000))
		require.OK(s.t, err)
	})

	return ib, stop
}

// invite follows "Tokens and other values that change" in docs/remote-calls.md. The provider skips a key that it knows.
func (v *retriedView) invite(ctx context.Context) (string, error) {
	token, err := inbox.Once(ctx, "token", func(context.Context) ([]byte, error) { return []byte(rand.Text()), nil })
	if err != nil {
		return "", err
	}

	event, _ := inbox.EventFromContext(ctx)
	_, err = inbox.Once(ctx, "mail", func(context.Context) ([]byte, error) {
		v.mails.LoadOrStore(inbox.KeyOf(event), string(token))

		return nil, nil
	})

	return string(token), err
}

func (v *retriedView) mailedTokens(prefix string) (tokens []string) {
	for _, token := range v.mails.Range {
		tokens = append(tokens, prefix+token.(string))
	}

	return tokens
}
