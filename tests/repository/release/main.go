// Command release maintains the versions at which the repository's modules require each other. It pushes nothing.
//
//	release pin         make the published modules and the examples require HEAD, and commit
//	release check       fail if the pins are out of date
//	release tag v0.1.0  commit and tag a release of all modules
//
// docs/dev/releasing.md explains when to run each command.
package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	top, err := git(".", "rev-parse", "--show-toplevel")
	if err != nil {
		return err
	}

	switch {
	case len(args) == 1 && args[0] == "pin":
		return pin(top)
	case len(args) == 1 && args[0] == "check":
		return checkPins(top)
	case len(args) == 2 && args[0] == "tag":
		if err := release(top, args[1]); err != nil {
			return err
		}

		fmt.Printf("%s is ready. Look at it with git show %[1]s, and publish it with\n\n\tgit push --atomic --follow-tags origin HEAD\n", args[1])

		return nil
	default:
		return errors.New("usage: release pin | check | tag VERSION")
	}
}

// release works in a clone, so that a failure leaves nothing behind.
func release(top, version string) error {
	if err := check(top, version); err != nil {
		return err
	}

	temp, err := os.MkdirTemp("", "inbox-release-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)

	tree := filepath.Join(temp, "inbox")

	name, noName := git(top, "config", "user.name")
	email, noEmail := git(top, "config", "user.email")

	if err := errors.Join(noName, noEmail); err != nil {
		return err
	}

	if err := all(top, []string{"clone", "--config", "user.name=" + name, "--config", "user.email=" + email, top, tree}); err != nil {
		return err
	}

	if err := commitRelease(tree, filepath.Join(temp, "cache"), version); err != nil {
		return err
	}

	return all(top, []string{"fetch", "--tags", tree, "HEAD"}, []string{"merge", "--ff-only", "FETCH_HEAD"})
}

var semantic = regexp.MustCompile(`^v(0|[1-9]\d*)\.(0|[1-9]\d*)\.(0|[1-9]\d*)(-[0-9A-Za-z.-]+)?$`)

func check(top, version string) error {
	if !semantic.MatchString(version) {
		return fmt.Errorf("VERSION=%s: want one such as v0.1.0", version)
	}

	changes, err := os.ReadFile(filepath.Join(top, "CHANGELOG.md"))
	if err != nil {
		return err
	}

	heading := "## " + strings.TrimPrefix(version, "v")
	if !slices.ContainsFunc(strings.Split(string(changes), "\n"), func(line string) bool { return line == heading || strings.HasPrefix(line, heading+" ") }) {
		return fmt.Errorf("CHANGELOG.md has no section %q", heading)
	}

	return checkCommitted(top)
}

func checkCommitted(top string) error {
	status, err := git(top, "status", "--porcelain")
	if err == nil && status != "" {
		err = fmt.Errorf("there are changes that are not committed:\n%s", status)
	}

	return err
}

// commitRelease commits what people get, and tags it for each module that they can import.
func commitRelease(tree, cache, version string) error {
	modules, err := readModules(tree)
	if err != nil {
		return err
	}

	message := "Release " + version
	if err := all(tree, []string{"commit", "--allow-empty", "--message", message}); err != nil {
		return err
	}

	groups, err := inOrder(modules)
	if err != nil {
		return err
	}

	var tags [][]string

	versions := make(map[string]moduleVersion)

	// The hash of a module includes its go.sum, and so the hashes of those that it needs. Its tag is on the last commit in the
	// end, in which nothing of the module has changed since.
	for _, group := range groups {
		for _, m := range group {
			if err := m.require(tree, versions); err != nil {
				return err
			}
		}

		commands := [][]string{{"commit", "--all", "--allow-empty", "--amend", "--no-edit"}}
		paths := publishedPaths(group)

		for _, path := range paths {
			commands = append(commands, []string{"tag", tagOf(path, version)})
			tags = append(tags, []string{"tag", "--force", "--annotate", "--message", message, tagOf(path, version)})
		}

		if err := all(tree, commands...); err != nil {
			return err
		}

		tagged, err := download(tree, cache, version, paths)
		if err != nil {
			return err
		}

		maps.Copy(versions, tagged)
	}

	return all(tree, tags...)
}

// all runs git commands until one fails.
func all(dir string, commands ...[]string) error {
	for _, args := range commands {
		if _, err := git(dir, args...); err != nil {
			return err
		}
	}

	return nil
}

func git(dir string, args ...string) (string, error) {
	cmd := exec.Command("git", args...)
	cmd.Dir = dir

	output, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", strings.Join(args, " "), err, output)
	}

	return strings.TrimSpace(string(output)), nil
}
