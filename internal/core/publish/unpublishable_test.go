package publish

import (
	"errors"
	"fmt"
	"testing"
)

func TestMarkRefusal(t *testing.T) {
	t.Parallel()

	for text, want := range map[string]bool{
		"kafka server: Message was too large, server rejected it to avoid allocation error":                       true,
		"kafka server: This record has failed the validation on broker and hence will be rejected":                true,
		"nats: message size exceeds maximum allowed":                                                              true,
		"nats: message could not decode headers":                                                                  true,
		"PRECONDITION_FAILED - message size 16777217 is larger than configured max size 16777216":                 true,
		"InvalidParameter: Invalid parameter: Message too long":                                                   true,
		"InvalidParameter: Invalid parameter: TopicArn":                                                           false,
		"item size exceeds bundle byte limit":                                                                     true,
		"rpc error: code = InvalidArgument desc = One or more messages in the publish request is empty":           true,
		"rpc error: code = InvalidArgument desc = Invalid resource name given (name=projects/p/topics/messages!)": false,
		"rpc error: code = Unavailable desc = the message service is away":                                        false,
		"metadata _watermill_message_uuid is reserved by watermill for message UUID":                              true,
		"kafka: client has run out of available brokers to talk to":                                               false,
		"kafka: error decoding packet: message of length 352518912 too large or too small":                        false, // TLS mismatch
		"kafka server: Messages are rejected since there are fewer in-sync replicas than required":                false,
		"nats: maximum messages exceeded":                                                                         false, // a full stream
		`pq: unsupported Unicode escape sequence (22P05)`:                                                         true,
		`ERROR: invalid input syntax for type json (SQLSTATE=22P02)`:                                              true, // bun's driver
		`Error 3140 (22032): Invalid JSON text: "Invalid value." at position 0 in value for column 't.payload'.`:  true,
		"Error 4025 (23000): CONSTRAINT `t.payload` failed for `shop`.`t`":                                        true,
		"Error 4025 (23000): CONSTRAINT `quota` failed for `shop`.`t`":                                            false,
		"Error 167 (22003): Out of range value for column 'offset' at row 1":                                      false,
		"delivery not confirmed for message [invoice]":                                                            false,
		"nats: maximum bytes exceeded":                                                                            false,
		"the server rejected a message: a queue is full or unavailable":                                           false,
		"no queue is bound to the topic: start its consumer first, or call SubscribeInitialize for the consumer":  false,
	} {
		err := markRejection(errors.Join(errors.New("other"), fmt.Errorf("topic %q: %w", "message too large", errors.New(text))))
		if errors.Is(err, ErrRejected) != want || WasRejected(err.Error()) != want {
			t.Errorf("got %q, want a rejection: %t", err, want)
		}
	}
}
