package remedies_test

import (
	"github.com/google/uuid"

	"github.com/watermill-inbox/inbox"
)

func keyOfCall(event inbox.Event, name string) string {
	return uuid.NewSHA1(uuid.UUID(inbox.KeyOf(event)), []byte(name)).String() // github.com/google/uuid
}
