package archive

import (
	"strings"
	"time"
)

// folder is a folder of the archive: the root, a year, a month or a day.
type folder struct {
	key         string    // ends in a slash, or is "" for the root of the bucket
	depth       int       // 0 for the root, 1 for a year, 2 for a month, and dayDepth for a day
	from, until time.Time // the period that the folder covers; until is exclusive
}

const dayDepth = 3

func rootFolder(prefix string) folder {
	return folder{key: prefix, from: earliest, until: latest.Add(time.Millisecond)}
}

// sub returns the subfolder of f that has this key. It returns false if the name is not a year, month or day of the
// archive.
func (f folder) sub(key string) (folder, bool) {
	if f.depth == dayDepth {
		return folder{}, false
	}

	layouts := []string{"", "2006/", "2006/01/", "2006/01/02/"} // by depth

	ownDate := f.from.Format(layouts[f.depth]) // such as "2026/12/"
	name := strings.TrimPrefix(key, f.key)     // such as "09/"

	from, err := time.Parse(layouts[f.depth+1], ownDate+name)
	if err != nil {
		return folder{}, false
	}

	// The root's subfolders last a year, a year's subfolders a month, and a month's subfolders a day.
	ends := []time.Time{from.AddDate(1, 0, 0), from.AddDate(0, 1, 0), from.AddDate(0, 0, 1)}
	until := ends[f.depth]

	return folder{key: key, depth: f.depth + 1, from: from, until: until}, true
}
