package bridge

import (
	"github.com/watermill-inbox/inbox/internal/identity"
	"github.com/watermill-inbox/inbox/internal/producer"
)

// IsPlaceholder reports whether the inbox treats id as missing.
func IsPlaceholder(id string) bool { return identity.IsPlaceholder(id) }

// FoldName returns a name in lower case and without separators.
func FoldName(name string) string { return producer.FoldName(name) }
