// Report makes the tables and charts of docs/performance.md, docs/dev/measurements.md and the README from the JSON files in tests/bench.
//
//	go run ./bench/report
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"github.com/watermill-inbox/inbox/tests/bench/results"
)

func main() {
	root := flag.String("root", "..", "folder of the repository")
	flag.Parse()

	files, err := publish(*root)
	for path, text := range files {
		if err == nil {
			err = os.WriteFile(path, text, 0o644)
		}
	}

	if err != nil {
		fmt.Fprintln(os.Stderr, "report:", err)
		os.Exit(1)
	}
}

// section matches a part of the page that is generated from a group's results. If there are no results, the part is not
// changed.
var section = regexp.MustCompile(`(?s)(<!-- (\w+) of (\w+) -->\n).*?(<!-- end -->)`)

// publish returns the generated files, by path.
func publish(root string) (map[string][]byte, error) {
	measured, err := readGroups(root)
	if err != nil {
		return nil, err
	}

	files := make(map[string][]byte)

	for _, page := range []string{"README.md", "docs/performance.md", "docs/dev/measurements.md"} {
		if err := fillPage(files, filepath.Join(root, page), measured); err != nil {
			return nil, err
		}
	}

	return files, nil
}

// fillPage adds a page with its generated parts to files, and the page's charts beside it.
func fillPage(files map[string][]byte, path string, measured map[string]group) error {
	page, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	page = section.ReplaceAllFunc(page, func(old []byte) []byte {
		parts := section.FindSubmatch(old)
		g := measured[string(parts[3])]
		g.others = measured
		view := views[string(parts[2])]

		switch {
		case view == nil:
			err = fmt.Errorf("%s: there is no view %q", path, parts[2])
		case err == nil && len(g.comparisons) > 0:
			text := view(&g)
			err = g.err

			for name, chart := range g.charts {
				files[filepath.Join(filepath.Dir(path), name)] = chart
			}

			return fmt.Appendf(nil, "%s\n%s\n%s", parts[1], text, parts[4])
		}

		return old
	})
	files[path] = page

	return err
}

// readGroups returns the results by group. A file holds the results of one machine, so a group that is measured alone has its own file.
func readGroups(root string) (map[string]group, error) {
	groups := make(map[string]group)

	for _, name := range []string{"results.json", "adoption.json", "contention.json", "requests.json"} {
		f, err := results.Read(filepath.Join(root, "tests", "bench", name))
		if err != nil {
			return nil, err
		}

		for _, c := range f.Comparisons {
			groups[c.Group] = group{machine: f.Machine, comparisons: append(groups[c.Group].comparisons, c)}
		}
	}

	return groups, nil
}
