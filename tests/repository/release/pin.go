package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	gomodule "golang.org/x/mod/module"
)

// pin makes the published modules and the examples require the other modules at HEAD, and commits that.
//
// One commit is enough for modules that depend on each other in layers. At HEAD, archive still requires an older core,
// but cmd/inbox requires both at HEAD, and the go command selects the newer version.
func pin(top string) error {
	if err := checkCommitted(top); err != nil {
		return err
	}

	head, err := git(top, "rev-parse", "--short=12", "HEAD")
	if err != nil {
		return err
	}

	if _, err := git(top, "merge-base", "--is-ancestor", head, "main"); err != nil {
		return fmt.Errorf("commit %s is not on main, so a rebase could rewrite it; merge it first: %w", head, err)
	}

	modules, err := readModules(top)
	if err != nil {
		return err
	}

	cache, err := os.MkdirTemp("", "inbox-pin-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(cache)

	versions, err := download(top, cache, head, publishedPaths(modules))
	if err != nil {
		return err
	}

	for _, m := range modules {
		if err := m.require(top, versions); err != nil {
			return err
		}
	}

	return all(top, []string{"commit", "--all", "--message", "modules: pin " + head})
}

// checkPins fails unless users who install a module or copy an example from this commit get the code that the workspace builds.
func checkPins(top string) error {
	modules, err := readModules(top)
	if err != nil {
		return err
	}

	var problems []error

	checked := make(map[gomodule.Version]bool)

	for _, m := range slices.DeleteFunc(modules, module.isForTests) {
		if len(m.Replace) > 0 {
			problems = append(problems, fmt.Errorf("%s/go.mod has a replace directive, which does not work outside this checkout", m.folder))
		}

		for _, r := range m.Require {
			if isOwn(r.Mod.Path) && !checked[r.Mod] {
				checked[r.Mod] = true
				problems = append(problems, checkPin(top, r.Mod))
			}
		}
	}

	if err := errors.Join(problems...); err != nil {
		return fmt.Errorf("the pins are out of date; run `make pin` on main (see docs/dev/releasing.md):\n%w", err)
	}

	return nil
}

func checkPin(top string, pinned gomodule.Version) error {
	revision, err := gomodule.PseudoVersionRev(pinned.Version)
	if err != nil { // a release
		revision = tagOf(pinned.Path, pinned.Version)
	}

	if _, err := git(top, "merge-base", "--is-ancestor", revision, "HEAD"); err != nil {
		return fmt.Errorf("%s is not in the history of HEAD: the commit was rewritten, or the clone is shallow", pinned)
	}

	sources, err := sourcePathspecs(filepath.Join(top, strings.TrimPrefix(pinned.Path, root)))
	if err != nil {
		return err
	}

	changed, err := git(top, append([]string{"diff", "--name-only", revision, "--"}, sources...)...)
	if err == nil && changed != "" {
		err = fmt.Errorf("%s lacks changes to %s", pinned, strings.ReplaceAll(changed, "\n", ", "))
	}

	return err
}

// sourcePathspecs returns git pathspecs for the files of a module that end up in users' programs.
func sourcePathspecs(dir string) ([]string, error) {
	const format = ":(glob){{.Dir}}/*.go{{range .EmbedFiles}}\n{{$.Dir}}/{{.}}{{end}}"

	list := exec.Command("go", "list", "-find", "-f", format, "./...")
	list.Dir, list.Stderr = dir, os.Stderr
	list.Env = append(list.Environ(), "GOWORK=auto") // the workspace around dir

	output, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("listing the packages in %s: %w", dir, err)
	}

	return append(strings.Split(strings.TrimSpace(string(output)), "\n"), ":(exclude,glob)**/*_test.go"), nil
}
