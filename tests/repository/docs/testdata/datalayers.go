package docs

import "github.com/jackc/pgx/v5/pgxpool"

var pool *pgxpool.Pool

// Charge is a model of GORM.
type Charge struct{ OrderID string }
