package registry

import (
	"strconv"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/internal/identity"
)

const anID = "7c9e6679-7425-40de-944b-e07fc1f900e7"

func TestNotationOf(t *testing.T) {
	t.Parallel()

	digits := strings.ReplaceAll(anID, "-", "")

	for want, ids := range map[notation][]string{
		lowerUUID:  {anID},
		upperUUID:  {strings.ToUpper(anID)},
		bracedUUID: {"{" + anID + "}", "urn:uuid:" + anID},
		lowerHex:   {digits},
		upperHex:   {strings.ToUpper(digits)},
		upperULID:  {"01ARZ3NDEKTSV4RRFFQ69G5FAV"},
		base64UUID: {"fJ5meXQlQN6US+B/wfkA5w=="},
		binary:     {`\x` + digits, `\\x` + digits, "0x" + strings.ToUpper(digits), "0x6F726465722D37"},
		quoted:     {"'" + anID + "'", "N'7'", "X'" + digits + "'", `UUID("` + anID + `")`, "('a'),", "“a”", "_binary 'a'"},
		freeText:   {"4711", "order-7", "O'Brien-7", "0x" + digits + digits, "evt_1NG8Du2eZvKYlo2CUI79vXWy"},
		"":         {"11111111-2222-4333-8444-555555555555"},
	} {
		for _, id := range ids {
			if got := notationOf(id); got != want {
				t.Errorf("notationOf(%q) = %q, want %q", id, got, want)
			}
		}
	}
}

func checkAgainst(rec record) *ImportCheck {
	return &ImportCheck{stored: map[string]record{"billing": rec}, imported: make(map[string]*importedIDs), found: make(map[subject]bool)}
}

func TestImportCheckWithARecordThatHasNoSample(t *testing.T) {
	t.Parallel()

	byTopic, byMessage := record{Topic: "orders", TopicIsSource: true}, record{Topic: "orders"}

	for _, c := range []struct {
		record     record
		source, id string
		want       Certainty
		word       string
	}{
		{byTopic, "order", anID, Mismatch, `topic "orders"`},
		{byTopic, "orders", strings.ToUpper(anID), Unchecked, "upper case"},
		{byMessage, "orders", anID, Mismatch, "CloudEvents"},
		{byMessage, "/shop", anID, Unchecked, "no source"},
	} {
		check := checkAgainst(c.record)
		check.Add(identity.Event{Consumer: "billing", Source: c.source, ID: c.id})

		if got := check.Findings(); len(got) != 1 || got[0].Certainty != c.want || !strings.Contains(got[0].Text, c.word) {
			t.Errorf("source %q, id %q: %v", c.source, c.id, got)
		}
	}
}

func TestImportCheckNamesTheConsumerThatWasMeant(t *testing.T) {
	t.Parallel()

	check := checkAgainst(record{})
	check.Add(identity.Event{Consumer: "Billing", ID: "a"})

	if got := check.Findings(); len(got) != 1 || got[0].Certainty != Mismatch || !strings.Contains(got[0].Text, `use "billing"`) {
		t.Errorf("got %v", got)
	}
}

func TestImportCheckLimitsItsFindingsButKeepsAMismatch(t *testing.T) {
	t.Parallel()

	check := checkAgainst(record{Sample: &sample{Source: "/shop", Notation: freeText}})

	for i := range 100 {
		check.Add(identity.Event{Consumer: "billing", Source: strconv.Itoa(i), ID: "a"})
	}

	check.Add(identity.Event{Consumer: "billing", Source: "/shop", ID: "'a'"})

	if got := check.Findings(); len(got) != maxFindings+1 || got[maxFindings].Certainty != Mismatch {
		t.Errorf("got %v", got)
	}
}
