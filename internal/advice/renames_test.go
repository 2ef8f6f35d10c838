package advice

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/identity"
)

func TestRenamesFindsAFormerNameThatIsStillInUse(t *testing.T) {
	t.Parallel()

	of := func(consumer, source string) identity.Event {
		return identity.Event{Consumer: consumer, Source: source}
	}
	billing, invoicing, shipping := of("billing", "orders"), of("invoicing", "orders"), of("shipping", "orders")

	for name, c := range map[string]struct {
		events [][2]identity.Event // current and former
		want   bool
	}{
		"both handlers have new names": {[][2]identity.Event{{invoicing, billing}, {shipping, billing}}, false},
		"the kept name comes first":    {[][2]identity.Event{{billing, billing}, {shipping, billing}}, true},
		"the kept name comes last":     {[][2]identity.Event{{shipping, billing}, {billing, billing}}, true},
		"the name has another source":  {[][2]identity.Event{{shipping, billing}, {of("billing", "refunds"), of("billing", "refunds")}}, false},
		"only the source has changed":  {[][2]identity.Event{{of("billing", "v2"), billing}, {billing, billing}}, false},
	} {
		var renames Renames

		log := &Log{Logger: watermill.NopLogger{}}
		for _, e := range c.events {
			renames.Note(log, e[0], e[1])
		}

		for _, consumer := range []string{"billing", "invoicing", "shipping"} {
			if got, want := log.HasWarned(FormerNameInUse, consumer), c.want && consumer == "billing"; got != want {
				t.Errorf("%s: warning about %s: got %t, want %t", name, consumer, got, want)
			}
		}
	}
}
