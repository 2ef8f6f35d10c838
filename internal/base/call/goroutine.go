package call

import (
	"bytes"
	"runtime"
	"sync"
)

// Goroutine identifies the calling goroutine by the header of its stack trace, "goroutine 7 [running]". It costs
// microseconds, so use it only where contexts cannot tell callers apart.
func Goroutine() string {
	var trace [40]byte

	id, _, _ := bytes.Cut(bytes.TrimPrefix(trace[:runtime.Stack(trace[:], false)], []byte("goroutine ")), []byte(" "))

	return string(id)
}

// IdentifiesGoroutines reports whether [Goroutine] works with the linked runtime, which does not promise the format of its traces.
var IdentifiesGoroutines = sync.OnceValue(func() bool {
	other := make(chan string)

	go func() { other <- Goroutine() }()

	own := Goroutine()

	return own != <-other && own == Goroutine()
})
