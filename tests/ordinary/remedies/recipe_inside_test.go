package remedies_test

import (
	"database/sql"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/watermill-inbox/inbox"
)

// saveInTx is the handler's last step. save has the handler's writes, and m is the middleware.
func saveInTx(msg *message.Message, m message.HandlerMiddleware, save message.HandlerFunc) error {
	return inbox.InTx(msg.Context(), func(*sql.Tx) error {
		_, err := m(save)(msg)

		return err
	})
}
