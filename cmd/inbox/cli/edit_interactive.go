package cli

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// editInteractively opens a payload in the user's editor, and passes the result to save. If save fails for a changed
// payload, the temporary file is kept, so that the user's work is not lost.
func (a *app) editInteractively(payload []byte, save func(edited []byte) error) error {
	if !isText(payload) {
		return answerNo("the payload is binary, and a text editor could corrupt it: use --file")
	}

	draft, err := os.CreateTemp("", "inbox-payload-")
	if err != nil {
		return err
	}

	edited, err := a.runEditor(draft, payload)
	if err == nil {
		err = save(edited)
		if err != nil && !errors.Is(err, errUnchanged) {
			return partlyDone{fmt.Errorf("%w; your version is in %s", err, draft.Name())}
		}
	}

	return errors.Join(err, os.Remove(draft.Name()))
}

func (a *app) runEditor(draft *os.File, payload []byte) ([]byte, error) {
	_, err := draft.Write(payload)
	if err := errors.Join(err, draft.Close()); err != nil {
		return nil, err
	}

	words := a.editorCommand()
	c := exec.Command(words[0], append(words[1:], draft.Name())...)
	c.Stdin = a.in
	c.Stdout = a.err
	c.Stderr = a.err

	if err := c.Run(); err != nil {
		return nil, answerNo("the editor failed, so nothing was requeued: %w", err)
	}

	edited, err := os.ReadFile(draft.Name())

	if !bytes.HasSuffix(payload, []byte("\n")) { // most editors add a final line ending
		if rest, added := bytes.CutSuffix(edited, []byte("\n")); added {
			edited = bytes.TrimSuffix(rest, []byte("\r"))
		}
	}

	return edited, err
}

// editorCommand returns the user's editor with its arguments. As in git, a shell interprets quotes.
func (a *app) editorCommand() []string {
	command := cmp.Or(strings.TrimSpace(a.getenv("VISUAL")), strings.TrimSpace(a.getenv("EDITOR")), "vi")
	if _, err := exec.LookPath(command); err == nil { // the path may contain spaces
		return []string{command}
	}

	if _, err := exec.LookPath("sh"); err == nil && strings.ContainsAny(command, `"'`) {
		return []string{"sh", "-c", command + ` "$1"`, "sh"}
	}

	return strings.Fields(command)
}
