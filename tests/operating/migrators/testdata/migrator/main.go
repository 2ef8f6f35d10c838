// Command migrator applies a directory of migrations with goose or golang-migrate: migrator TOOL DIALECT DSN DIR
package main

import (
	"database/sql"
	"log"
	"os"
	"strings"

	"github.com/golang-migrate/migrate/v4"
	_ "github.com/golang-migrate/migrate/v4/database/mysql"
	_ "github.com/golang-migrate/migrate/v4/database/postgres"
	_ "github.com/golang-migrate/migrate/v4/database/sqlite"
	_ "github.com/golang-migrate/migrate/v4/source/file"
	"github.com/pressly/goose/v3"
)

func main() {
	up := map[string]func(dialect, dsn, dir string) error{"goose": runGoose, "golang-migrate": runMigrate}[os.Args[1]]
	if err := up(os.Args[2], os.Args[3], os.Args[4]); err != nil {
		log.Fatal(err)
	}
}

func runGoose(dialect, dsn, dir string) error {
	db, err := sql.Open(dialect, strings.Replace(dsn, "multiStatements=true", "multiStatements=false", 1))
	if err != nil {
		return err
	}

	if err := goose.SetDialect(dialect); err != nil {
		return err
	}

	return goose.Up(db, dir)
}

func runMigrate(dialect, dsn, dir string) error {
	if dialect != "postgres" {
		dsn = dialect + "://" + strings.TrimPrefix(dsn, "file:")
	}

	m, err := migrate.New("file://"+dir, dsn)
	if err != nil {
		return err
	}

	return m.Up()
}
