// Command basic is the README's service: a repository, CQRS buses, Retry, PoisonQueue and the inbox. It delivers some
// events several times, and prints their effects. Begin with service.go, which has the README's diff.
//
// By default it uses a temporary SQLite file and Watermill's GoChannel, and needs no server:
//
//	go run .
//
// DATABASE_URL and BROKER_URL select servers, alone or together:
//
//	DATABASE_URL='postgres://shop@localhost/shop?sslmode=disable' go run .
//	BROKER_URL=amqp://guest:guest@localhost/ go run .
//	BROKER_URL=kafka://localhost:9092 go run .
//	BROKER_URL=nats://localhost:4222 go run .
//
// The tables and topics stay on the servers, so use a new database. Topics begin with TOPIC_PREFIX, or "basic_".
package main

import (
	"context"
	"log/slog"
	"os"
	"sync"
)

func main() {
	slog.SetLogLoggerLevel(slog.LevelWarn)

	folder := must(os.MkdirTemp("", "basic-"))
	defer os.RemoveAll(folder)

	ctx, stop := context.WithCancel(context.Background())
	env := readEnvironment(folder)
	publisher := must(env.publisher())
	shop := newService(ctx, env, publisher)
	failures := newFailureRouter(shop.db, env)
	demo := newDemo(ctx, shop, failures, publisher)

	var running sync.WaitGroup

	running.Go(func() { check(shop.router.Run(ctx)) })
	running.Go(func() { check(failures.Run(ctx)) })
	<-shop.router.Running()
	<-failures.Running()

	demo.run(ctx, env)

	stop()
	running.Wait()
	check(publisher.Close())
	check(shop.closeDB())
}
