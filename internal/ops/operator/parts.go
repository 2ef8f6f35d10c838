package operator

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/store"
)

// The values of inbox.Match.Part.
const (
	PartMessage   = "message"
	PartOriginal  = "original"
	PartOutput    = "output"
	PartStep      = "step"
	PartLastError = "last error"

	partMetadata = "metadata"
	partHistory  = "history"
)

// findPart returns which part of an event's data in this place contains the text. It returns "" if no part does, as
// when the scan has matched only an id. label is that of the event's [Candidate].
func (o *Operator) findPart(
	ctx context.Context, tx *store.Tx, s Search, place Place, e Entry, label string,
) (string, error) {
	switch place {
	case InOutputs:
		record, err := o.db.Ledger.Record(ctx, tx, e.Key, store.WithOutputs)
		if err != nil {
			return "", err
		}

		return s.findInOutputs(record.Outputs, label), nil
	case InSteps:
		if len(s.Payload) == 0 { // the event was found by its resolution
			return PartLastError, nil
		}

		steps, err := o.db.Ledger.Steps(ctx, tx, e.Key)
		for _, step := range steps {
			if part, found := s.findInStep(step); found {
				return part, err
			}
		}

		return "", err
	default:
		return s.findInStored(e.Stored, label), nil
	}
}

func (s Search) findInStored(stored wire.Stored, lastError string) string {
	isReadable := stored.Message != nil

	switch {
	case len(s.Payload) == 0, isReadable && s.pattern.isIn(stored.Message.Payload):
		return PartMessage
	case !s.isThorough():
		return ""
	case isReadable && s.isInMetadata(stored.Message):
		return partMetadata
	case s.isInLabel(lastError):
		return PartLastError
	case slices.ContainsFunc(stored.History, func(r wire.Record) bool { return s.pattern.isInText(r.Error) }):
		return partHistory
	default:
		return ""
	}
}

func (s Search) findInOutputs(encoded []byte, lastError string) string {
	outputs, err := wire.DecodeOutputs(encoded)
	if err != nil && s.pattern.isIn(encoded) { // a newer version has written the outputs, so this has to suffice
		return PartOutput
	}

	messages := outputs.Returned
	for _, p := range outputs.Kept {
		messages = append(messages, p.Messages...)
	}

	if outputs.Routed != nil {
		messages = append(messages, outputs.Routed.Messages...)
	}

	switch {
	case slices.ContainsFunc(messages, s.isInMessage):
		return PartOutput
	case s.isInLabel(lastError):
		return PartLastError
	default:
		return ""
	}
}

// findInStep returns the part that a step holds, and whether it contains the text. Of a resolution, only the last error
// counts.
func (s Search) findInStep(step store.Step) (part string, found bool) {
	switch {
	case step.IsLink():
		return "", false
	case step.Name == OriginalStep:
		if original, _ := wire.DecodeMessages(step.Result); len(original) == 1 {
			return PartOriginal, s.isInMessage(original[0])
		}

		return PartOriginal, s.pattern.isIn(step.Result)
	case strings.HasPrefix(step.Name, resolutionPrefix):
		var r wire.Resolution

		_ = json.Unmarshal(step.Result, &r) // a damaged resolution has no error to find

		return PartLastError, s.pattern.isInText(r.LastError)
	default:
		isInName := !IsInternal(step) && s.isInLabel(step.Name)

		return PartStep, isInName || s.pattern.isIn(step.Result)
	}
}

func (s Search) isInLabel(label string) bool { return s.isThorough() && s.pattern.isInText(label) }

func (s Search) isInMessage(msg *message.Message) bool {
	return s.pattern.isIn(msg.Payload) || (s.isThorough() && s.isInMetadata(msg))
}

func (s Search) isInMetadata(msg *message.Message) bool {
	for name, value := range msg.Metadata {
		if s.pattern.isInText(name) || s.pattern.isInText(value) {
			return true
		}
	}

	return false
}
