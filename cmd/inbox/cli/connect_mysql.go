package cli

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/watermill-inbox/inbox"
)

// isMySQL reports whether dsn is a MySQL or MariaDB URL, or has the driver's own syntax, such as user@tcp(host)/shop.
func isMySQL(dsn string) bool {
	return strings.HasPrefix(dsn, "mysql://") || strings.HasPrefix(dsn, "mariadb://") ||
		strings.Contains(dsn, "@tcp(") || strings.Contains(dsn, "@unix(")
}

// mysqlConfig parses a DSN in either form that isMySQL accepts. It returns an error for the DSN of another engine.
func mysqlConfig(dsn string) (*mysql.Config, error) {
	if !isMySQL(dsn) {
		return nil, errors.New("no DSN of MySQL")
	}

	if scheme, _, _ := strings.Cut(dsn, ":"); scheme == "mysql" || scheme == "mariadb" {
		u, err := url.Parse(dsn)
		if err != nil {
			return nil, errors.New("unreadable URL") // err would reveal the password
		}

		password, _ := u.User.Password()
		dsn = fmt.Sprintf("%s:%s@tcp(%s)/%s?%s",
			u.User.Username(), password, u.Host, strings.TrimPrefix(u.EscapedPath(), "/"), u.RawQuery)
	}

	return mysql.ParseDSN(dsn)
}

// adaptToServer connects once to inspect the server and the table. It adds ANSI_QUOTES to c unless the server is
// Vitess. If the table has a shard key, it returns the option that tells the inbox the key's type.
func (a *app) adaptToServer(ctx context.Context, c *mysql.Config, table string) ([]inbox.Option, error) {
	db, err := sql.Open("mysql", c.FormatDSN())
	if err != nil {
		return nil, err
	}
	defer db.Close()

	a.waits.addDatabase(database{pool: db, driver: "mysql", dsn: c.FormatDSN(), table: table})

	if err := db.PingContext(ctx); err != nil {
		return nil, err
	}

	// ANSI_QUOTES lets users quote names in the same way on all databases. Vitess, which is recognised by its variable
	// transaction_mode, refuses that mode.
	isVitess := db.QueryRowContext(ctx, "SELECT @@transaction_mode").Scan(new(string)) == nil
	if !isVitess {
		if err := c.Apply(mysql.AddParam("sql_mode", "CONCAT(@@sql_mode, ',ANSI_QUOTES')")); err != nil {
			return nil, err
		}
	}

	if option := shardKeyOptions[findShardKeyType(ctx, db, table)]; option != nil {
		return []inbox.Option{option}, nil
	}

	return nil, nil
}

// findShardKeyType returns the type of the table's shard key, "integer" or "text". It returns "" if the table has no
// shard key or cannot be read; the inbox reports an unreadable table later.
func findShardKeyType(ctx context.Context, db *sql.DB, table string) string {
	name := strings.NewReplacer("`", "``", ".", "`.`").Replace(table)

	// The condition makes Vitess ask only one shard.
	rows, err := db.QueryContext(ctx, "SELECT shard_key FROM `"+name+"` WHERE shard_key = '0' LIMIT 0")
	if err != nil {
		return ""
	}
	defer rows.Close()

	types, err := rows.ColumnTypes()
	switch {
	case err != nil || rows.Err() != nil:
		return ""
	case strings.HasSuffix(types[0].DatabaseTypeName(), "INT"):
		return "integer"
	default:
		return "text"
	}
}
