package main

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// cluster is a PostgreSQL primary with a synchronous standby.
type cluster struct{ primary, standby *servers.Postgres }

// failover stops the standby, restarts the primary so that its unreplicated commits become visible, and finally promotes the
// standby. An event that was acked in between is lost.
func (c *cluster) failover() fault {
	return fault{
		what: "the synchronous standby is down before its promotion",
		begin: func() error {
			err := c.standby.Kill()

			time.Sleep(time.Second) // commits begin to wait

			return errors.Join(err, c.primary.Kill(), node{Server: c.primary}.restart())
		},
		end: func() error {
			ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
			defer cancel()

			return c.primary.FailOver(ctx, c.standby)
		},
	}
}

// addStandby gives the database a synchronous standby if it is PostgreSQL.
func (w *world) addStandby(ctx context.Context) error {
	primary, ok := w.database.Server.(*servers.Postgres)
	if !ok {
		return nil
	}

	standby, err := primary.StartStandby(ctx, filepath.Join(w.dir, "standby"))
	w.cluster, w.ends = &cluster{primary, standby}, append(w.ends, standby.Kill)

	return err
}
