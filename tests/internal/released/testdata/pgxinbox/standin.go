package pgxinbox

import (
	"database/sql"
	"database/sql/driver"
)

// Open and Pipelined stand in for the connector, which older releases lack.
func Open(dsn string) (*sql.DB, error) { return sql.Open("pgx", dsn) }

func Pipelined(c driver.Connector) driver.Connector { return c }
