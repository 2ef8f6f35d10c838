//go:build !unix

package main

import "time"

// processorTime is not measured on systems without getrusage.
func processorTime() time.Duration { return 0 }
