package producer

import (
	"fmt"
	"maps"
	"slices"

	"github.com/watermill-inbox/inbox/internal/identity"
)

// Suggest returns advice on the option that would probably find a message's id, or "". It contains no values.
func Suggest(metadata map[string]string, body []byte) string {
	if m := Find(metadata, body); m.ID != "" {
		return fmt.Sprintf("WithKnownProducers would find an id (%s)", m.Format)
	}

	headers := foldHeaders(metadata)
	o, _ := parseObject(body) // a body that is too deep has no candidates
	members := slices.Sorted(maps.Keys(o))
	likelyNames := []string{
		"eventid", "xeventid", "messageid", "xmessageid", "webhookid", "idempotencykey", "uuid", "id",
	}

	for _, likely := range likelyNames {
		if h, ok := headers[likely]; ok {
			return fmt.Sprintf("a candidate is WithEventID(eventid.Header(%q))", identity.Printable(h.name))
		}

		for _, name := range members {
			if FoldName(name) == likely && o.text(name) != "" {
				return fmt.Sprintf("a candidate is WithEventID(eventid.JSON(%q))", identity.Printable(name))
			}
		}
	}

	return ""
}
