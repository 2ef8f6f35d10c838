package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// editor is one run of inbox edit.
type editor struct {
	*app

	scope
	old, replacement string
	file, revision   string
	force            bool
}

func (a *app) edit() *cobra.Command {
	ed := editor{app: a, scope: scope{states: []inbox.State{inbox.StateDead}}}

	c := &cobra.Command{
		Use:   "edit KEY|EVENT-ID",
		Short: "Edit a dead letter's payload and requeue it",
		Long: `Edit a dead letter's payload and requeue it. The event keeps its identity, and
the original payload is kept, with your login and the reason. The edit is
refused if the dead letter has changed since it was read.

Without --replace or --file, the payload opens in $VISUAL or $EDITOR.`,
		Example: `  inbox edit KEY --replace exmaple.com --with example.com

  inbox show KEY --raw > payload    # also prints the revision
  inbox edit KEY --file payload --revision REVISION`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if err := refuseEmpty(c); err != nil {
				return err
			}

			switch {
			case isBlank(trimLineEnd(args[0])):
				return usage("the key is empty")
			case (ed.old != "") != c.Flags().Changed("with"):
				return usage("--replace and --with must be used together")
			case ed.old != "" && ed.file != "":
				return usage("use either --replace or --file")
			case ed.file != "" && ed.revision == "":
				return usage(
					"--file needs the --revision that inbox show printed, so that it cannot overwrite a newer edit")
			case ed.isInteractive() && !isTerminal(a.in):
				return usage("an editor needs a terminal: use --replace or --file")
			}

			return ed.run(c.Context(), trimLineEnd(args[0]))
		},
	}
	ed.addTo(c)
	a.addReasonFlag(c, eventsReasonHelp)
	c.Flags().StringVar(&ed.old, "replace", "", "replace every occurrence of this `text`")
	c.Flags().StringVar(&ed.replacement, "with", "", "the replacement `text`")
	c.Flags().StringVar(&ed.file, "file", "", "read the new payload from this `file`; \"-\" is standard input")
	c.Flags().StringVar(&ed.revision, "revision", "", "refuse the edit unless the dead letter has this `revision`")
	c.Flags().BoolVar(&ed.force, "force", false,
		"accept a payload that is empty, no longer valid JSON, or in another encoding")

	return c
}

// isInteractive reports whether the payload opens in the user's editor, because neither --replace nor --file was given.
func (ed editor) isInteractive() bool { return ed.old == "" && ed.file == "" }

func (ed editor) run(ctx context.Context, name string) error {
	ib, err := ed.open(ctx)
	if err != nil {
		return err
	}

	found, _, err := ed.resolve(ctx, ib, ed.scope, []string{name})
	if err == nil {
		found, err = entriesByKey(ctx, ib, keysOf(found)...)
	}

	switch {
	case err != nil:
		return err
	case len(found) == 0:
		return answerNo("no dead letter has the key or id %q", name)
	case found[0].Message == nil:
		return answerNo("%q has no readable message", name)
	}

	e := found[0]
	requeue := func(payload []byte) error { return ed.requeueEdited(ctx, ib, e, payload) }

	switch {
	case ed.file != "":
		payload, err := ed.readPayload(ed.file)
		if err != nil {
			return usage("--file: %w", err)
		}

		return requeue(payload)
	case ed.isInteractive():
		return ed.editInteractively(e.Message.Payload, requeue)
	case !bytes.Contains(e.Message.Payload, []byte(ed.old)):
		return answerNo("the payload does not contain the text of --replace; nothing was requeued")
	case !isText(e.Message.Payload) && len(ed.old) != len(ed.replacement):
		return answerNo("the payload is binary, and a replacement of another length could corrupt it: use --file")
	default:
		return requeue(bytes.ReplaceAll(e.Message.Payload, []byte(ed.old), []byte(ed.replacement)))
	}
}

func (ed editor) requeueEdited(ctx context.Context, ib *inbox.Inbox, e inbox.Entry, payload []byte) error {
	if bytes.Equal(payload, e.Message.Payload) {
		return errUnchanged
	}

	mistake := checkEncoding(e.Message.Payload, payload)
	if mistake == nil {
		mistake = bridge.CheckEdit(e.Message.Payload, payload)
	}
	if mistake != nil && !ed.force {
		return answerNo("%w: correct it, or add --force", mistake)
	}

	err := ib.RequeueEditedAs(ctx, ed.attribution(), e.Key, cmp.Or(trimPasted(ed.revision), e.Revision), payload)

	switch {
	case errors.Is(err, inbox.ErrChanged):
		return answerNo("the dead letter has changed since it was read, so it was not edited: see inbox show %s", e.Key)
	case err != nil:
		return err
	default:
		return ed.printDone(requeued, 1)
	}
}

// checkEncoding refuses changes that editors and shells make unasked, and that the user cannot see.
func checkEncoding(original, edited []byte) error {
	gained := func(mark string) bool {
		return bytes.HasPrefix(edited, []byte(mark)) && !bytes.HasPrefix(original, []byte(mark))
	}

	before := lineEndingOf(original)
	after := lineEndingOf(edited)

	switch {
	case gained("\xff\xfe") || gained("\xfe\xff"):
		return errors.New("the edited payload was saved as UTF-16")
	case gained("\ufeff"):
		return errors.New("the edited payload was saved with a byte order mark")
	case !isText(original):
		return nil
	case !utf8.Valid(edited):
		return errors.New("the edited payload is no longer valid UTF-8")
	// Line endings do not change the meaning of JSON.
	case before != "" && after != "" && before != after && !json.Valid(original):
		return fmt.Errorf("the payload's line endings have changed from %s to %s", before, after)
	default:
		return nil
	}
}

// lineEndingOf names a text's line ending, or returns "" if there is none.
func lineEndingOf(text []byte) string {
	switch {
	case bytes.Contains(text, []byte("\r\n")):
		return "CRLF"
	case bytes.ContainsRune(text, '\n'):
		return "LF"
	case bytes.ContainsRune(text, '\r'):
		return "CR"
	default:
		return ""
	}
}

var errUnchanged = answerNo("the payload is unchanged; nothing was requeued")

func (a *app) readPayload(file string) ([]byte, error) {
	if file == "-" {
		return io.ReadAll(a.in)
	}

	return os.ReadFile(file)
}

func isText(payload []byte) bool {
	isControl := func(r rune) bool { return r < ' ' && !strings.ContainsRune("\t\r\n", r) }

	return utf8.Valid(payload) && !bytes.ContainsFunc(payload, isControl)
}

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
