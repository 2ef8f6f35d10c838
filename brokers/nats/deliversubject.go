package nats

import (
	"regexp"
	"strings"

	"github.com/nats-io/nats.go"
)

// hasGeneratedSubject reports whether the client or a preset has chosen the deliver subject, so that no set-up depends
// on it.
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

// clientInbox matches the deliver subjects that the client chooses when it creates a consumer for a subscription.
var clientInbox = regexp.MustCompile(`\.[0-9A-Za-z]{22}$`)

// presetSubject matches the deliver subjects to which a preset moves a consumer, under any instance's inbox prefix.
var presetSubject = regexp.MustCompile(`\.[0-9A-Za-z]{22}\.(active|successor)$|\.\d{19}\.successor$`)
