package wire_test

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
)

func TestBrokerDataLiesBetweenTheMessageAndItsHistory(t *testing.T) {
	t.Parallel()

	plain := wire.Stored{Topic: "orders", Message: message.NewMessage("e1", []byte("order"))}
	full := plain
	full.BrokerData, full.History = []byte(`{"kafka.offset":7}`), []wire.Record{wire.NewRecord(wire.Failed)}
	encoded := wire.AppendStored(nil, full)

	if !bytes.HasPrefix(encoded, wire.AppendStored(nil, plain)) {
		t.Error("broker data changes the encoding of the message in front of it")
	}

	got, err := wire.DecodeStored(encoded)
	if err != nil || !bytes.Equal(got.BrokerData, full.BrokerData) || !reflect.DeepEqual(got.History, full.History) {
		t.Fatalf("got %+v, %v", got, err)
	}

	trimmed, err := wire.DecodeStored(encoded[:got.HistoryOffset])
	if err != nil || !bytes.Equal(trimmed.BrokerData, full.BrokerData) || trimmed.History != nil {
		t.Errorf("without its history: got %+v, %v", trimmed, err)
	}
}
