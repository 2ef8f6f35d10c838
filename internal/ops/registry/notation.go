package registry

import (
	"encoding/hex"
	"regexp"
	"strings"
)

// notation is how an id is written. Keys depend on an id's bytes, so one value in two notations is two events. Records
// store notations, so the values must not change.
type notation string

const (
	lowerUUID  notation = "uuid"
	upperUUID  notation = "UUID"
	bracedUUID notation = "braced uuid"
	lowerHex   notation = "hex"
	upperHex   notation = "HEX"
	base64UUID notation = "base64"
	lowerULID  notation = "ulid"
	upperULID  notation = "ULID"
	binary     notation = "binary"
	quoted     notation = "quoted"
	freeText   notation = "text"

	unknownNotation notation = "" // there is no sample, or the id has no letters that would show its case
)

var descriptions = map[notation]string{
	lowerUUID:  "a UUID in lower case",
	upperUUID:  "a UUID in upper case",
	bracedUUID: "a UUID in braces or a URN",
	lowerHex:   "32 hexadecimal digits in lower case",
	upperHex:   "32 hexadecimal digits in upper case",
	base64UUID: "16 bytes in Base64",
	lowerULID:  "a ULID in lower case",
	upperULID:  "a ULID in upper case",
	binary:     "a binary value as a database client prints it",
	quoted:     "a value in quotes",
	freeText:   "other text",
}

// notationOf returns the notation of an id. It returns unknownNotation if the notation depends on the case, but the id
// has no letters.
func notationOf(id string) notation {
	for _, p := range patterns {
		switch {
		case !p.MatchString(id): // try the next pattern
		case p.lower != p.upper && strings.ToLower(id) == strings.ToUpper(id):
			return unknownNotation
		case strings.ToLower(id) == id:
			return p.lower
		default:
			return p.upper
		}
	}

	if isTextInHex(id) {
		return binary
	}

	return freeText
}

const uuidPattern = `[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}`

// patterns are tried in order. A matching id has the notation lower if it has no upper-case letter, and otherwise the
// notation upper. Both are the same where the case does not make a different notation.
var patterns = []struct {
	*regexp.Regexp

	lower, upper notation
}{
	{regexp.MustCompile(`^` + uuidPattern + `$`), lowerUUID, upperUUID},
	{regexp.MustCompile(`^(\{|(?i:urn:uuid:))` + uuidPattern + `\}?$`), bracedUUID, bracedUUID},
	{regexp.MustCompile(`^[[:xdigit:]]{32}$`), lowerHex, upperHex},
	{regexp.MustCompile(`^[0-7](?i:[0-9A-HJKMNP-TV-Z]{25})$`), lowerULID, upperULID},
	{regexp.MustCompile(`^[[:alnum:]+/]{21}[AQgw]==$`), base64UUID, base64UUID},
	{regexp.MustCompile(`^(\\{1,2}x[[:xdigit:]]+|0[xX][[:xdigit:]]{32})$`), binary, binary},
	// Besides plain quotes, this matches forms such as X'7C9E', UUID("7c9e") and ('a') with a trailing comma.
	{regexp.MustCompile("^[[:word:] (\\[]*('.*'|\".*\"|`.*`|‘.*’|“.*”)[)\\],;]*$"), quoted, quoted},
}

// isTextInHex recognises a VARBINARY as MySQL's client prints it. A hash with the prefix 0x does not decode to
// printable text.
func isTextInHex(id string) bool {
	const shortest = 4

	digits, found := strings.CutPrefix(id, "0x")
	if !found {
		return false
	}

	text, err := hex.DecodeString(digits)
	isUnprintable := func(r rune) bool { return r < ' ' || r > '~' }

	return err == nil && len(text) >= shortest && !strings.ContainsFunc(string(text), isUnprintable)
}

// isArtefact reports whether the notation comes from an export, and hardly ever from a producer.
func (n notation) isArtefact() bool { return n == binary || n == quoted }

// is128Bits reports whether the notation is one of several for the same 16 bytes.
func (n notation) is128Bits() bool { return n != unknownNotation && n != freeText && !n.isArtefact() }
