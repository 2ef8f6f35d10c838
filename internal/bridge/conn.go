package bridge

import "github.com/watermill-inbox/inbox/internal/store"

// FindConn returns the outermost connection of type T in a driver's connection. It looks through the same wrappers as
// the inbox does when it recognises a driver.
func FindConn[T any](driverConn any) (found T, ok bool) {
	for layer := range store.ConnLayers(driverConn) {
		if found, ok = layer.(T); ok {
			break
		}
	}

	return found, ok
}
