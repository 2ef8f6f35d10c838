package store

import (
	"database/sql"
	"fmt"
	"strings"
)

// ParseIsolation returns the isolation level that a server calls name, such as "read committed" or "READ-COMMITTED".
func ParseIsolation(name string) (sql.IsolationLevel, error) {
	for level := sql.LevelReadUncommitted; level <= sql.LevelSerializable; level++ {
		if strings.EqualFold(level.String(), strings.ReplaceAll(name, "-", " ")) {
			return level, nil
		}
	}

	return sql.LevelDefault, fmt.Errorf("unknown isolation level %q", name)
}
