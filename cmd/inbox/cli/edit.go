package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/internal/bridge"
)

// editRun is one run of inbox edit.
type editRun struct {
	*app

	scope
	old, replacement string
	file, revision   string
	force            bool
}

func (a *app) edit() *cobra.Command {
	ed := editRun{app: a, states: []inbox.State{inbox.StateDead}}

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
func (ed editRun) isInteractive() bool { return ed.old == "" && ed.file == "" }

// run reads the dead letter, takes its new payload from --file, the user's editor or --replace, and requeues it.
func (ed editRun) run(ctx context.Context, name string) error {
	ib, err := ed.open(ctx)
	if err != nil {
		return err
	}

	e, err := ed.findDeadLetter(ctx, ib, name)
	if err != nil {
		return err
	}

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

// findDeadLetter returns the dead letter with this key or event id, including its message.
func (ed editRun) findDeadLetter(ctx context.Context, ib *inbox.Inbox, name string) (inbox.Entry, error) {
	found, _, err := ed.lookUpNames(ctx, ib, ed.scope, []string{name})
	if err == nil {
		found, err = entriesByKey(ctx, ib, keysOf(found)...) // lookUpNames reads no payloads
	}

	switch {
	case err != nil:
		return inbox.Entry{}, err
	case len(found) == 0:
		return inbox.Entry{}, answerNo("no dead letter has the key or id %q", name)
	case found[0].Refused:
		return inbox.Entry{}, answerNo("%s", aboutRefused)
	case found[0].Message == nil:
		return inbox.Entry{}, answerNo("%q has no readable message", name)
	default:
		return found[0], nil
	}
}

// requeueEdited checks the new payload, and requeues the dead letter with it.
func (ed editRun) requeueEdited(ctx context.Context, ib *inbox.Inbox, e inbox.Entry, payload []byte) error {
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
		return refusalAsAnswer(err)
	default:
		return ed.printDone(requeued, 1)
	}
}

func (a *app) readPayload(file string) ([]byte, error) {
	if file == "-" {
		return io.ReadAll(a.in)
	}

	return os.ReadFile(file)
}

var errUnchanged = answerNo("the payload is unchanged; nothing was requeued")
