package nats

import (
	"testing"

	"github.com/nats-io/nats.go"
)

func TestIntersect(t *testing.T) {
	t.Parallel()

	for _, test := range []struct{ a, b, want string }{
		{"a.b", "a.b", "a.b"},
		{"a.b", "a.c", ""},
		{"a.*", "*.b", "a.b"},
		{"a.>", "*.b.*", "a.b.*"},
		{"a.>", "a", ""},
		{"a.*", "a.b.c", ""},
		{">", "a.>", "a.>"},
	} {
		if got, reverse := intersect(test.a, test.b), intersect(test.b, test.a); got != test.want || reverse != test.want {
			t.Errorf("%s and %s: got %q and %q, want %q", test.a, test.b, got, reverse, test.want)
		}
	}
}

func TestOnlyAConsumerOfExactlyTheTopicIsTakenOver(t *testing.T) {
	t.Parallel()

	one, two := nats.StreamConfig{Subjects: []string{"o.placed"}}, nats.StreamConfig{Subjects: []string{"o.placed", "o.paid"}}
	sourced := nats.StreamConfig{Subjects: one.Subjects, Sources: []*nats.StreamSource{{Name: "other"}}}

	for name, test := range map[string]struct {
		stream  nats.StreamConfig
		filters []string
		topic   string
		adopted bool
	}{
		"no filter, one subject":       {one, nil, "o.placed", true},
		"no filter, two subjects":      {two, nil, "o.placed", false},
		"no filter, sourced messages":  {sourced, nil, "o.placed", false},
		"no filter, wildcard topic":    {two, nil, "o.>", true},
		"a list of one filter":         {two, []string{"o.placed"}, "o.placed", true},
		"more filters than the topic":  {two, two.Subjects, "o.placed", false},
		"fewer filters than the topic": {two, one.Subjects, "o.*", false},
	} {
		consumer := &nats.ConsumerInfo{Config: nats.ConsumerConfig{DeliverSubject: "push", FilterSubjects: test.filters}}
		if err := checkAdoptable(test.stream, consumer, test.topic); (err == nil) != test.adopted {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestASubjectTransformThatBypassesTheFilterIsAnError(t *testing.T) {
	t.Parallel()

	consumer := &nats.ConsumerInfo{Config: nats.ConsumerConfig{FilterSubject: "o.placed"}}

	for transform, reaches := range map[nats.SubjectTransformConfig]bool{
		{Source: "o.*", Destination: "eu.{{wildcard(1)}}"}: false,
		{Destination: "eu.>"}:                              false,
		{Source: "o.*", Destination: "o.{{wildcard(1)}}"}:  true,
		{Source: "o.paid", Destination: "settled"}:         true,
	} {
		stream := nats.StreamConfig{Subjects: []string{"o.*"}, SubjectTransform: &transform}
		if err := checkRouting(stream, consumer, "o.placed"); (err == nil) != reaches {
			t.Errorf("%+v: %v", transform, err)
		}
	}
}
