package nats

import (
	"regexp"
	"strings"

	"github.com/nats-io/nats.go"
)

// hasGeneratedSubject reports whether the client or a preset has chosen the consumer's deliver subject. A preset may
// replace such a subject. It keeps a subject that the user has chosen, because the user's set-up may depend on it.
func (s *Subscriber) hasGeneratedSubject(info *nats.ConsumerInfo) bool {
	subject := info.Config.DeliverSubject
	if presetSubject.MatchString(subject) {
		return true
	}

	// Another client may have created the consumer. Its prefix is unknown, but often like _INBOX_billing or app.inbox.
	hasInboxPrefix := strings.Contains(strings.ToUpper(subject), "INBOX") ||
		strings.HasPrefix(subject, s.conn.Opts.InboxPrefix+".")

	return hasInboxPrefix && clientInbox.MatchString(subject)
}

// clientInbox matches the deliver subjects that the client chooses when it creates a consumer for a subscription: a
// prefix, such as _INBOX, and a random id of 22 characters.
var clientInbox = regexp.MustCompile(`\.[0-9A-Za-z]{22}$`)

// presetSubject matches the deliver subjects to which a preset moves a consumer, under any instance's inbox prefix:
//
//	PREFIX.ID.active                            from tryBeginTerm
//	PREFIX.ID.successor                         from takeTurn
//	PREFIX.STREAM.NAME.NANOSECONDS.successor    from successorConfig
var presetSubject = regexp.MustCompile(`\.[0-9A-Za-z]{22}\.(active|successor)$|\.\d{19}\.successor$`)
