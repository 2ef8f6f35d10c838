package pipelined_test

import (
	"context"
	"database/sql"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/watermill-inbox/inbox/pgxinbox"
)

// openGORM replaces gorm.Open(postgres.Open(dsn)) for a DSN with TimeZone.
func openGORM(dsn string) (*gorm.DB, error) {
	config, err := pgx.ParseConfig(dsn)
	if err != nil {
		return nil, err
	}

	inZone := stdlib.OptionAfterConnect(func(_ context.Context, conn *pgx.Conn) error {
		zone, err := time.LoadLocation(conn.PgConn().ParameterStatus("TimeZone"))
		if err != nil {
			return err
		}

		codec := &pgtype.TimestampCodec{ScanLocation: zone}
		conn.TypeMap().RegisterType(&pgtype.Type{Name: "timestamp", OID: pgtype.TimestampOID, Codec: codec})

		return nil
	})
	pool := sql.OpenDB(pgxinbox.Pipelined(stdlib.GetConnector(*config, inZone)))

	return gorm.Open(postgres.New(postgres.Config{Conn: pool}))
}
