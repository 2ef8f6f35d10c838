package wire_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
)

func someOutputs() wire.Outputs {
	return wire.Outputs{
		Returned: []*message.Message{message.NewMessage("returned", []byte("r"))},
		Kept: []wire.Publication{
			{Publisher: "events", Topic: "paid\x00\xff", Messages: []*message.Message{message.NewMessage("a", nil), message.NewMessage("b", []byte{})}},
			{Publisher: "commands", Messages: []*message.Message{message.NewMessage("c", []byte("c"))}},
		},
	}
}

func TestOutputsKeepTheirDestinations(t *testing.T) {
	t.Parallel()

	got, err := wire.DecodeOutputs(wire.AppendOutputs(nil, someOutputs()))
	if err != nil || len(got.Returned) != 1 || len(got.Kept) != 2 {
		t.Fatalf("decoded %+v: %v", got, err)
	}

	if first := got.Kept[0]; first.Publisher != "events" || first.Topic != "paid\x00\xff" || first.Messages[1].UUID != "b" {
		t.Errorf("the first publication is %+v", first)
	}
}

func TestDecodeMessagesReadsOnlyOutputsWithoutPublications(t *testing.T) {
	t.Parallel()

	outputs := someOutputs()
	if messages, err := wire.DecodeMessages(wire.AppendOutputs(nil, outputs)); err == nil {
		t.Errorf("a reader of plain messages would publish %d messages and ack", len(messages))
	}

	outputs.Kept = nil
	if !bytes.Equal(wire.AppendOutputs(nil, outputs), wire.AppendMessages(nil, outputs.Returned...)) {
		t.Error("the encoding of returned messages has changed")
	}
}

func TestDamagedOutputsAreAnError(t *testing.T) {
	t.Parallel()

	encoded := wire.AppendOutputs(nil, someOutputs())

	for n := 1; n < len(encoded); n++ {
		if _, err := wire.DecodeOutputs(encoded[:n]); !errors.Is(err, wire.ErrTruncated) {
			t.Errorf("the first %d of %d bytes: %v", n, len(encoded), err)
		}
	}

	const versionAt = 8

	encoded[versionAt]++
	if _, err := wire.DecodeOutputs(encoded); err == nil || !strings.Contains(err.Error(), "newer version") {
		t.Errorf("another version: %v", err)
	}
}

func FuzzDecodeOutputs(f *testing.F) {
	f.Add(wire.AppendOutputs(nil, someOutputs()))

	f.Fuzz(func(t *testing.T, b []byte) {
		outputs, err := wire.DecodeOutputs(b)
		if err != nil {
			return
		}

		encoded := wire.AppendOutputs(nil, outputs)
		if again, err := wire.DecodeOutputs(encoded); err != nil || !bytes.Equal(wire.AppendOutputs(nil, again), encoded) {
			t.Errorf("%+v changed to %+v: %v", outputs, again, err)
		}
	})
}

func TestTheStampFollowsTheMessages(t *testing.T) {
	t.Parallel()

	for _, plain := range []wire.Outputs{someOutputs(), {Returned: someOutputs().Returned}} {
		stamped := plain
		stamped.Stamp, stamped.Program, stamped.ReturnedFailed = 1<<62+1, 7, true
		encoded := wire.AppendOutputs(nil, stamped)

		if !bytes.HasPrefix(encoded, wire.AppendOutputs(nil, plain)) {
			t.Error("the stamp changes the encoding of the messages")
		}

		if got, err := wire.DecodeOutputs(encoded); err != nil || got.Stamp != stamped.Stamp || got.Program != 7 || !got.ReturnedFailed {
			t.Errorf("decoded %+v: %v", got, err)
		}
	}
}

func TestTheReservationFollowsAllOtherParts(t *testing.T) {
	t.Parallel()

	for _, routed := range []*wire.Publication{nil, &someOutputs().Kept[0]} {
		outputs := someOutputs()
		outputs.Stamp, outputs.Routed = 1, routed
		earlier := wire.AppendOutputs(nil, outputs)

		outputs.Reservation = wire.Reservation{Holder: 1<<63 + 1, Until: 1798761600000}
		encoded := wire.AppendOutputs(nil, outputs)

		got, err := wire.DecodeOutputs(encoded)
		if err != nil || got.Reservation != outputs.Reservation || (got.Routed == nil) != (routed == nil) {
			t.Errorf("decoded %+v: %v", got, err)
		}

		got, err = wire.DecodeOutputs(encoded[:len(earlier)])
		if err != nil || !bytes.Equal(wire.AppendOutputs(nil, got), earlier) {
			t.Errorf("without the reservation, decoded %+v: %v", got, err)
		}
	}
}
