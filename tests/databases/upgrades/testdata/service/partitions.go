//go:build !ba85ce9

package main

import (
	"flag"
	"time"

	"github.com/watermill-inbox/inbox"
)

func init() {
	flag.BoolFunc("partitioned", "use WithPartitioning", func(string) error {
		options = append(options, inbox.WithPartitioning(24*time.Hour))

		return nil
	})
}
