package cli

import (
	"cmp"
	"net/url"
	"os"
	"regexp"
	"strings"
)

// dsn returns the database's DSN from the flag, the file or the environment, in this order.
func (a *app) dsn() (string, error) {
	dsn := a.flags.dsn

	if dsn == "" && a.flags.dsnFile != "" {
		text, err := os.ReadFile(a.flags.dsnFile)
		if err != nil {
			return "", usage("--dsn-file: %w", err)
		}

		dsn = strings.TrimSpace(string(text))
	}

	dsn = cmp.Or(dsn, a.getenv("INBOX_DSN"))
	if dsn == "" {
		return "", usage("no database given: set INBOX_DSN, --dsn-file or --dsn, such as postgres://host/shop, " +
			"mysql://host/shop or sqlite:shop.db")
	}

	return normalizeDSN(dsn), nil
}

var (
	sqliteFile   = regexp.MustCompile(`^(file:|[^=:@?]+\.(db|sqlite3?)(\?|$))`)
	sqliteScheme = regexp.MustCompile(`^sqlite3?:(//)?`)
	pgxScheme    = regexp.MustCompile(`^pgx[45]?://`)
	mysqlScheme  = regexp.MustCompile(`^mysql://(.*@(tcp|unix)\()`) // a scheme before a DSN in the driver's syntax
)

// normalizeDSN converts a DSN from a service's configuration, an env file or a migration tool to a form that connectTo
// recognises.
func normalizeDSN(dsn string) string {
	dsn = trimPasted(dsn)

	last := len(dsn) - 1
	isQuoted := last > 1 && dsn[0] == dsn[last] && (dsn[0] == '"' || dsn[0] == '\'')
	if isQuoted {
		dsn = dsn[1:last]
	}

	if sqliteFile.MatchString(dsn) {
		return "sqlite:" + dsn
	}

	dsn = sqliteScheme.ReplaceAllString(dsn, "sqlite:")
	dsn = pgxScheme.ReplaceAllString(dsn, "postgres://")

	return mysqlScheme.ReplaceAllString(dsn, "$1")
}

// keywordPassword captures the password in a PostgreSQL DSN such as host=db password='a b'.
var keywordPassword = regexp.MustCompile(`password\s*=\s*('(?:[^'\\]|\\.)*'|\S+)`)

// addSecrets registers a DSN and the spellings of its password, so that printError hides them.
func (a *app) addSecrets(dsn string) {
	a.secrets = append(a.secrets, dsn)

	if u, err := url.Parse(dsn); err == nil && u.User != nil {
		if password, ok := u.User.Password(); ok && password != "" {
			a.secrets = append(a.secrets, password, url.QueryEscape(password), url.PathEscape(password))
		}
	}

	if c, err := mysqlConfig(dsn); err == nil && c.Passwd != "" {
		a.secrets = append(a.secrets, c.Passwd)
	}

	if found := keywordPassword.FindStringSubmatch(dsn); found != nil {
		a.secrets = append(a.secrets, found[1], strings.Trim(found[1], "'"))
	}
}
