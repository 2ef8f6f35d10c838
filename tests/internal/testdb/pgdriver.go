//go:build pgdriver

package testdb

import (
	"database/sql"
	"database/sql/driver"
	"net/url"
	"regexp"

	"github.com/uptrace/bun/driver/pgdriver"
)

// With the build tag pgdriver, bun's driver takes the place of lib/pq. See .ci/run drivers.
func init() {
	sql.Register(bunDriver, translating{})

	PQ.Driver = bunDriver
	keepOnly(PQ)
}

// translating opens pgdriver with a DSN in the form of libpq, whose parameter "options" pgdriver lacks.
type translating struct{}

var option = regexp.MustCompile(`-c ?([\w.]+)=(\S*)`)

func (translating) Open(dsn string) (driver.Conn, error) {
	parsed, err := url.Parse(dsn)
	if err != nil {
		return nil, err
	}

	query := parsed.Query()
	for _, match := range option.FindAllStringSubmatch(query.Get("options"), -1) {
		query.Set(match[1], match[2])
	}

	query.Set("client_connection_check_interval", "1s") // as docs/supported.md advises
	query.Del("options")
	parsed.RawQuery = query.Encode()

	return pgdriver.NewDriver().Open(parsed.String())
}
