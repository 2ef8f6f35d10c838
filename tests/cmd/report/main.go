// Command report runs `go test -json`, and prints its progress, its failures, and the number of tests on each server:
//
//	report [-note TEXT] [-times FILE] -- go test -json PACKAGES...
//
// It fails if the command fails, or if no test has run.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
)

func main() {
	note := flag.String("note", "", "`text` to print before the last line")
	times := flag.String("times", os.DevNull, "`file` to which each package's seconds and name are appended")

	flag.Parse()

	if flag.NArg() == 0 {
		fmt.Fprintln(os.Stderr, "usage: report [-note TEXT] [-times FILE] -- go test -json PACKAGES...")
		os.Exit(2)
	}

	timesFile, err := os.OpenFile(*times, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		fmt.Fprintln(os.Stderr, "report:", err)
		os.Exit(2)
	}

	if err := run(newReport(os.Stdout, timesFile), *note, flag.Args()); err != nil {
		os.Exit(1)
	}
}

// run prints the report of a command, including the error that it returns.
func run(r *report, note string, argv []string) error {
	err := r.follow(exec.Command(argv[0], argv[1:]...))

	if err == nil && r.passed == 0 {
		err = errors.New("no test has run")
	}

	r.finish(note, err)

	return err
}

// follow runs a command and adds its events to the report.
func (r *report) follow(cmd *exec.Cmd) error {
	cmd.Stderr = os.Stderr

	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}

	if err := cmd.Start(); err != nil {
		return err
	}

	for lines := bufio.NewReader(stdout); ; {
		line, err := lines.ReadBytes('\n')

		var e event
		if json.Unmarshal(line, &e) != nil {
			e = event{Action: "build-output", Output: string(line)}
		}

		r.add(e)

		if err != nil {
			return cmd.Wait()
		}
	}
}
