package producer

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"
)

// maxDepth is the limit of encoding/json.
const maxDepth = 10_000

// ErrTooDeep is the error for a body that may have an id, but cannot be parsed. A fallback to the transport's id would
// let a republished event run twice.
var ErrTooDeep = errors.New("the JSON body is nested deeper than the parser's limit of 10,000 levels")

type reportKey struct{}

// Report passes the error of an extractor, which can only return a string, to the running call of [Collect]. It does
// nothing outside such a call, or if err is nil.
func Report(msg *message.Message, err error) {
	if err == nil {
		return
	}

	if reported, ok := msg.Context().Value(reportKey{}).(*error); ok {
		*reported = err
	}
}

// Collect calls extract, and returns the error that an extractor has reported for msg meanwhile.
func Collect(msg *message.Message, extract func()) error {
	if len(msg.Payload) <= maxDepth {
		extract()

		return nil
	}

	var reported error

	defer msg.SetContext(msg.Context())

	msg.SetContext(context.WithValue(msg.Context(), reportKey{}, &reported))
	extract()

	return reported
}
