package eventid_test

import (
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox/eventid"
)

// An id decides its event's key, so no change of the JSON parser may change these results. They may only grow.
func TestIDsInUnusualJSONNeverChange(t *testing.T) {
	t.Parallel()

	nested := func(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }

	for _, test := range []struct{ name, members, want string }{
		{"a duplicate name", `"id":"first","id":"last"`, "last"},
		{"a duplicate name with an escape", `"id":"first","\u0069d":"last"`, "last"},
		{"a duplicate name with null", `"id":"first","id":null`, ""},
		{"a name in another case", `"id":"e1","ID":"other"`, "e1"},
		{"a duplicate name in another member", `"id":"e1","data":{"a":1,"a":2}`, "e1"},
		{"invalid UTF-8 in the id", "\"id\":\"e\xff\"", ""},
		{"invalid UTF-8 in another value", "\"id\":\"e1\",\"data\":\"\xff\xc3\"", "e1"},
		{"invalid UTF-8 in other names", "\"id\":\"e1\",\"\xff\":1,\"\xfe\":2", "e1"},
		{"a lone surrogate in the id", `"id":"e\ud800"`, ""},
		{"a lone surrogate in another value", `"id":"e1","data":"\udc00"`, "e1"},
		{"a surrogate pair", `"id":"\ud83d\ude00"`, "😀"},
		{"the replacement character", `"id":"e\ufffd"`, ""},
		{"escapes", `"id":"a\/b\u0026\"\\\u0000"`, "a/b&\"\\\x00"},
		{"an invalid escape", `"id":"e1","data":"\'"`, ""},
		{"a raw control character", "\"id\":\"e1\",\"data\":\"\t\"", ""},
		{"an integer beyond float64", `"id":9007199254740993`, "9007199254740993"},
		{"an integer beyond uint64", `"id":18446744073709551616`, "18446744073709551616"},
		{"a fraction", `"id":1.10`, "1.10"},
		{"an exponent", `"id":-1E+400`, "-1E+400"},
		{"a negative zero", `"id":-0`, "-0"},
		{"an overflow in another value", `"id":"e1","data":1e999`, "e1"},
		{"a leading zero", `"id":007`, ""},
		{"a trailing comma", `"id":"e1",`, ""},
		{"a second object", `"id":"e1"}{"id":"e2"`, ""},
		{"the greatest depth", `"id":"e1","data":` + nested(9_999), "e1"},
		{"one level more", `"id":"e1","data":` + nested(10_000), ""},
	} {
		cloudEvent := message.NewMessage("", []byte(`{"specversion":"1.0","source":"shop","type":"placed",`+test.members+`}`))

		if got := eventid.JSON("id")(cloudEvent); got != test.want {
			t.Errorf("%s: JSON returned %q, want %q", test.name, got, test.want)
		}

		if got := eventid.Known(cloudEvent); got != test.want {
			t.Errorf("%s: Known returned %q, want %q", test.name, got, test.want)
		}
	}
}
