//go:build 035669b

package main

import (
	"context"
	"database/sql"
	"flag"
	"time"

	"github.com/watermill-inbox/inbox"
)

func init() {
	flag.BoolFunc("repartition", "call Repartition in the background; must follow the flags for the database", func(string) error {
		ib := must(inbox.New(must(sql.Open(*driver, *dsn)), inbox.Postgres, inbox.WithTable(*schema+".inbox"), inbox.WithPartitioning(24*time.Hour)))

		go func() { check(ib.Repartition(context.Background())) }()

		return nil
	})
}
