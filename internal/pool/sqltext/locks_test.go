package sqltext

import (
	"slices"
	"testing"
)

func TestReleasedLocks(t *testing.T) {
	t.Parallel()

	for query, want := range map[string][]LockName{
		"DO RELEASE_LOCK('a) ?');":                                   {{"'a) ?'", 0, 0}},
		"/* ? */ select coalesce(release_lock (@a), ?) from dual":    {{"@a", 0, 0}},
		"SELECT ?, RELEASE_LOCK(CONCAT(MD5(?), ?)), RELEASE_LOCK(?)": {{"CONCAT(MD5(?), ?)", 1, 3}, {"?", 3, 4}},
		"SELECT RELEASE_ALL_LOCKS()":                                 nil,
		"SELECT RELEASE_LOCK(name) FROM t":                           nil,
		"SELECT GET_LOCK('a', 1), RELEASE_LOCK('a')":                 nil,
		"SET @a = 'b'; DO RELEASE_LOCK(@a)":                          nil,
		"UPDATE t SET a = RELEASE_LOCK(name)":                        nil,
		"SELECT RELEASE_LOCK('a'":                                    nil,
		"SELECT RELEASE_LOCK('a":                                     nil,
	} {
		if got := ReleasedLocks(query); !slices.Equal(got, want) {
			t.Errorf("ReleasedLocks(%q) = %+v", query, got)
		}
	}
}
