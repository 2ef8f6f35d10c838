package inbox

import (
	"cmp"
	"slices"
	"strings"

	"github.com/watermill-inbox/inbox/internal/registry"
)

// recordedSettings returns the settings that processes compare. Functions cannot be compared, so only their presence counts.
func (c *config) recordedSettings() registry.Settings {
	var options []string

	for name, given := range map[string]bool{
		"WithEventID": c.customID, "WithEventTime": c.eventTime != nil, "WithKnownProducers": c.knownProducers, "WithSource": c.customSource,
	} {
		if given {
			options = append(options, name)
		}
	}

	slices.Sort(options)

	return registry.Settings{
		Options: cmp.Or(strings.Join(options, ", "), "none"), Retention: c.retention, HasFormerIdentity: c.formerIdentity != nil,
	}
}
