package relay

import (
	"math"
	"math/rand/v2"
	"slices"

	"github.com/watermill-inbox/inbox/internal/base/wire"
	"github.com/watermill-inbox/inbox/internal/core/publish"
	"github.com/watermill-inbox/inbox/internal/store"
)

// Stamp gives the outputs of a new commit a random number that identifies the commit, and records the program.
func Stamp(o *wire.Outputs) {
	o.Stamp = 1 + rand.Int64N(math.MaxInt64)
	o.Program = program()
}

// Row returns the row that stores outputs. The row waits, which means that Inbox.Run is to resend it, if it has
// returned messages that have failed, or a publication that is not a reply. Outputs without a stamp never wait.
//
// Returned messages count as waiting for a resend only after a known failure. Until then the broker's redelivery is
// responsible for them, and after a crash nobody could tell whether the router had published them.
func Row(o wire.Outputs) store.Outputs {
	returnedWait := o.ReturnedFailed && len(o.Returned) > 0
	waits := returnedWait || slices.ContainsFunc(o.Kept, func(p wire.Publication) bool { return !publish.IsReply(p) })

	return store.Outputs{Encoded: wire.AppendOutputs(nil, o), Stamp: o.Stamp, Waits: waits && o.HasStamp()}
}
