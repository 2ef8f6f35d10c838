package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/google/uuid"
)

// output identifies a message that the handler of an event publishes.
type output struct {
	Consumer, Event, Topic string
	Call                   int // its position among the event's messages for this topic, from 0
}

// arrival is a line of the journal: a copy of an output that has been published.
type arrival struct {
	output

	UUID      uuid.UUID
	Process   uuid.UUID
	Age       time.Duration // since the handler has created the message
	Confirmed bool          // false if the publisher has returned an error
	Cancelled bool          // the subscriber had cancelled the delivery that has published this copy

	Intended, Reached string // the destinations of the handler's service and of the publishing service
}

// writeTo makes a single write, so that the lines of several processes do not mix.
func (a arrival) writeTo(w io.Writer) error { return json.NewEncoder(w).Encode(a) }

// memory is how long a process at least remembers that it has published an output. It repeats the output only after a longer
// stall: of a duplicate that has read the row before its deletion, or of the subscriber that was to delete the row.
const memory = time.Second

// copies counts the outputs of a consumer, and their further copies by cause.
type copies struct {
	outputs int64

	afterFailure int64 // the process has had no confirmation for its previous copy
	elsewhere    int64 // the first copy of another process: after a crash, or for a duplicate that came before the deletion
	afterStall   int64 // see [memory]
	afterCancel  int64 // a cancelled duplicate has stopped waiting for another delivery, so both have published
	unexplained  int64 // none of these causes, or another UUID

	misrouted int64 // copies that another service has published
	reordered int64 // see [journal.overtakes]
	late      int64 // first copies that were old enough to be resent, which is no fault
}

func (c copies) String() string {
	return fmt.Sprintf("%d copies after a failed publish, %d by another process, %d after a stall, %d after a cancellation, "+
		"%d without a cause; %d misrouted, %d out of order, %d late",
		c.afterFailure, c.elsewhere, c.afterStall, c.afterCancel, c.unexplained, c.misrouted, c.reordered, c.late)
}

// add counts an arrival, given the earlier arrivals of its output.
func (c *copies) add(a arrival, earlier []arrival) {
	isOwn := func(e arrival) bool { return e.Process == a.Process }

	if a.Reached != a.Intended {
		c.misrouted++
	}

	switch {
	case len(earlier) == 0:
		c.outputs++

		if a.Age >= resendAfter {
			c.late++
		}
	case a.UUID != earlier[0].UUID:
		c.unexplained++
	case !slices.ContainsFunc(earlier, isOwn):
		c.elsewhere++
	case !slices.ContainsFunc(earlier, func(e arrival) bool { return isOwn(e) && e.Confirmed }):
		c.afterFailure++
	case a.Age >= memory:
		c.afterStall++
	case a.Cancelled, slices.ContainsFunc(earlier, func(e arrival) bool { return isOwn(e) && e.Cancelled }):
		c.afterCancel++
	default:
		c.unexplained++
	}
}

// journal reads the file to which all services publish their outputs.
type journal struct {
	file     *os.File
	rest     []byte // of a line that is being written
	arrivals map[output][]arrival
	copies   map[string]copies // by consumer
}

func createJournal(path string) (*journal, error) {
	file, err := os.Create(path)

	return &journal{file: file, arrivals: make(map[output][]arrival), copies: make(map[string]copies)}, err
}

// overtakes reports whether an output's first copy comes before the previous message of its event and topic. No other order is
// promised here: a failure lets other topics go first, and the events have no ordering key.
func (j *journal) overtakes(o output) bool {
	previous := o
	previous.Call--

	return o.Call > 0 && len(j.arrivals[o]) == 0 && len(j.arrivals[previous]) == 0
}

// update counts the lines that have been added since the last call.
func (j *journal) update() error {
	added, err := io.ReadAll(j.file)
	if err != nil {
		return err
	}

	added = append(j.rest, added...)
	complete := bytes.LastIndexByte(added, '\n') + 1
	j.rest = bytes.Clone(added[complete:])

	for line := range bytes.Lines(added[:complete]) {
		// A process that is killed during its write can leave a part of a line, and the next line continues it.
		line = line[max(0, bytes.LastIndexByte(line, '{')):]

		var a arrival
		if err := json.Unmarshal(line, &a); err != nil {
			return fmt.Errorf("reading the journal: %w", err)
		}

		c := j.copies[a.Consumer]
		if j.overtakes(a.output) {
			c.reordered++
		}

		c.add(a, j.arrivals[a.output])
		j.copies[a.Consumer], j.arrivals[a.output] = c, append(j.arrivals[a.output], a)
	}

	return nil
}
