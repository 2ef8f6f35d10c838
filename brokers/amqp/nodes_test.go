package amqp

import (
	"slices"
	"strings"
	"testing"
)

func TestAListOfNodesIsSplitOnlyBeforeASchemeAndMustBeConsistent(t *testing.T) {
	t.Parallel()

	for list, want := range map[string][]string{
		"amqp://user:pass,word@a/v,host":            {"a:5672"},
		"amqp://a:1/v,amqp://b:2/v , amqp://c/v":    {"a:1", "b:2", "c:5672"},
		"amqps://a?cacertfile=ca.pem,amqps://[::1]": {"a:5671", "[::1]:5671"},
	} {
		nodes, err := parseNodes(list, false)
		if err != nil || !slices.EqualFunc(nodes, want, func(n node, addr string) bool { return n.addr == addr }) {
			t.Errorf("%s: got %v, %v", list, nodes, err)
		}
	}

	for list, want := range map[string]string{
		"amqp://user:secret@a:1,b:2/":             "must have the form",
		"amqp://a/,amqp://user:secret@b:port/":    "must have the form",
		"amqp://a/orders,amqp://b/":               "same scheme and vhost",
		"amqps://a/,amqp://b/":                    "same scheme and vhost",
		"amqp://user:secret@a/?cacertfile=ca.pem": "use amqps://",
	} {
		_, err := parseNodes(list, false)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v", list, err)
		}
	}
}
