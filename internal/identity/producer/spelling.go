package producer

import (
	"strings"

	"github.com/google/uuid"
)

// NormalizeID returns a hyphenated UUID in lower case. Other ids may be case-sensitive, and stay as they are.
func NormalizeID(id string) string {
	if isHyphenatedUUID(id) {
		return strings.ToLower(id)
	}

	return id
}

// Spellings returns an id, and its forms in lower and in upper case if it is a hyphenated UUID. Otherwise all three are
// the same.
func Spellings(id string) [3]string {
	if !isHyphenatedUUID(id) {
		return [3]string{id, id, id}
	}

	return [3]string{id, strings.ToLower(id), strings.ToUpper(id)}
}

func isHyphenatedUUID(id string) bool { return len(id) == 36 && uuid.Validate(id) == nil }
