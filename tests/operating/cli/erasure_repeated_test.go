package cli_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

func TestEraseNamesAHandledLetterAndAnEarlierErasure(t *testing.T) {
	t.Parallel()

	s := newLettersStation(t, testdb.Open(t, testdb.Default()))
	event := keyIn("billing", "e1")

	s.brokers["billing"].Deliver(t, message.NewMessage("e1", []byte("placed")))
	s.await(t, event, inbox.StateProcessed)
	s.brokers["billing"].Deliver(t, message.NewMessage("e1", []byte("paid")))

	letter := testdb.AwaitDead(t, s.ib, 1)[0].Key
	require.OK(t, s.ib.RequeueEdited(t.Context(), letter, s.entryOf(t, letter).Revision, []byte("placed")))
	s.await(t, letter, inbox.StateProcessed)

	_, asked := s.run(t, negative, "erase", event.String())
	require.Contains(t, asked, letter.String(), "1 event and 1 collision letter")

	_, note := s.run(t, done, "erase", event.String(), "--yes")
	require.Lacks(t, note, "already")

	_, note = s.run(t, done, "erase", event.String(), "--yes")
	require.Contains(t, note, "1 event had already been erased")
}

func TestALetterWithoutAnIDIsNotCalledRejected(t *testing.T) {
	t.Parallel()

	s := newLettersStation(t, testdb.Open(t, testdb.Default()))
	s.brokers["billing"].Deliver(t, message.NewMessage("", []byte("placed")))
	testdb.AwaitDead(t, s.ib, 1)

	listed, _ := s.run(t, done, "dead")
	require.Contains(t, listed, "billing: not attempted")
}
