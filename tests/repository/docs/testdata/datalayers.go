package docs

import "github.com/jackc/pgx/v5/pgxpool"

var pool *pgxpool.Pool
