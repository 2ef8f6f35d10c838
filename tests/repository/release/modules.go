package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
)

// root is the module at the top. The paths of all others that people can import begin with it.
const root = "github.com/watermill-inbox/inbox"

// module is one of the repository's, with the path of its folder there.
type module struct {
	folder string
	*modfile.File
}

func readModules(tree string) (modules []module, err error) {
	names, err := git(tree, "ls-files", "go.mod", "*/go.mod", ":!*/testdata/*")
	if err != nil {
		return nil, err
	}

	for name := range strings.FieldsSeq(names) {
		text, err := os.ReadFile(filepath.Join(tree, name))
		if err != nil {
			return nil, err
		}

		file, err := modfile.Parse(name, text, nil)
		if err != nil {
			return nil, err
		}

		modules = append(modules, module{filepath.Dir(name), file})
	}

	return modules, nil
}

// isForTests reports whether the module only works in the repository.
func (m module) isForTests() bool {
	return m.folder == "tests" || strings.HasPrefix(m.folder, "tests/")
}

// isPublished reports whether users import or install the module, which excludes tests and examples.
func (m module) isPublished() bool { return isOwn(m.Module.Mod.Path) && !m.isForTests() }

func publishedPaths(modules []module) (paths []string) {
	for _, m := range modules {
		if m.isPublished() {
			paths = append(paths, m.Module.Mod.Path)
		}
	}

	return paths
}

func isOwn(path string) bool { return path == root || strings.HasPrefix(path, root+"/") }

// needs returns which modules of the repository this one requires.
func (m module) needs() (paths []string) {
	for _, r := range m.Require {
		if isOwn(r.Mod.Path) {
			paths = append(paths, r.Mod.Path)
		}
	}

	return paths
}

func tagOf(path, version string) string {
	return strings.TrimPrefix(strings.TrimPrefix(path, root)+"/"+version, "/")
}

// require sets the versions and checksums with which the module requires the repository's other modules. Test modules stay as they
// are: they replace those modules, and require a placeholder version that is above every pin.
func (m module) require(tree string, versions map[string]moduleVersion) error {
	if m.isForTests() {
		return nil
	}

	for _, path := range m.needs() {
		v, ok := versions[path]
		if !ok {
			return fmt.Errorf("%s requires %s, which is not published", m.folder, path)
		}

		if err := m.AddRequire(path, v.Version); err != nil {
			return err
		}
	}

	for path := range versions {
		if err := m.DropReplace(path, ""); err != nil {
			return err
		}
	}

	if err := m.writeSums(tree, versions); err != nil {
		return err
	}

	m.Cleanup()

	text, err := m.Format()
	if err != nil {
		return err
	}

	return os.WriteFile(filepath.Join(tree, m.folder, "go.mod"), text, 0o644)
}

// writeSums replaces the checksums of the repository's modules in go.sum.
func (m module) writeSums(tree string, versions map[string]moduleVersion) error {
	name := filepath.Join(tree, m.folder, "go.sum")

	text, err := os.ReadFile(name)
	if err != nil {
		return err
	}

	pathIn := func(line string) string { return strings.Split(line, " ")[0] }
	lines := slices.DeleteFunc(slices.Collect(strings.Lines(string(text))), func(line string) bool { return isOwn(pathIn(line)) })

	for _, path := range m.needs() {
		v := versions[path]
		lines = append(lines, fmt.Sprintln(path, v.Version, v.Sum), fmt.Sprintln(path, v.Version+"/go.mod", v.GoModSum))
	}

	slices.SortStableFunc(lines, func(a, b string) int { return strings.Compare(pathIn(a), pathIn(b)) })

	return os.WriteFile(name, []byte(strings.Join(lines, "")), 0o644)
}

// inOrder returns groups of modules, in which each needs only modules of earlier groups.
func inOrder(modules []module) (groups [][]module, err error) {
	done := make(map[string]bool)

	for len(modules) > 0 {
		var ready, later []module

		for _, m := range modules {
			if slices.ContainsFunc(m.needs(), func(path string) bool { return !done[path] }) {
				later = append(later, m)
			} else {
				ready = append(ready, m)
			}
		}

		if len(ready) == 0 {
			return nil, fmt.Errorf("%s and others need each other, or a module that is not released", later[0].folder)
		}

		for _, m := range ready {
			done[m.Module.Mod.Path] = true
		}

		groups, modules = append(groups, ready), later
	}

	return groups, nil
}

// moduleVersion is a result of `go mod download -json`.
type moduleVersion struct{ Path, Version, Error, Sum, GoModSum string }

// redirectGit returns the environment in which git reads a local repository instead of the public repository.
func redirectGit(repository string) []string {
	return []string{"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://" + repository + ".insteadOf", "GIT_CONFIG_VALUE_0=https://" + root}
}

// download has the go command make modules from a tag or commit of a local repository, as a module proxy would, and
// returns them by path. The folder cache/download of the cache is a module proxy itself.
func download(repository, cache, version string, paths []string) (map[string]moduleVersion, error) {
	versions := make(map[string]moduleVersion)
	if len(paths) == 0 {
		return versions, nil
	}

	args := []string{"mod", "download", "-json"}
	for _, path := range paths {
		args = append(args, path+"@"+version)
	}

	cmd := exec.Command("go", args...)
	cmd.Dir = os.TempDir() // in no module
	cmd.Env = append(os.Environ(), "GOMODCACHE="+cache, "GOPROXY=direct", "GOSUMDB=off", "GOFLAGS=-modcacherw", "GOWORK=off")
	cmd.Env = append(cmd.Env, redirectGit(repository)...)

	output, err := cmd.Output()

	for d := json.NewDecoder(bytes.NewReader(output)); d.More(); {
		var m moduleVersion

		if broken := d.Decode(&m); broken != nil || m.Error != "" {
			return nil, fmt.Errorf("go mod download: %s: %w", m.Error, errors.Join(err, broken))
		}

		versions[m.Path] = m
	}

	return versions, err
}
