// Package writing stores the rows that Python's shardfeed.write sends.
//
// Every write is a job of one or more parts. A part writes its rows to tables of one shard, and
// the last part, or a driver, joins all tables. Until then they are kept in a directory beside the
// output, or in the object store that has the output: see the interfaces output and work.
package writing

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/shardfeed/shardfeed/internal/job"
)

// Job describes one part of a write.
type Job struct {
	Part, Parts int
	First       int  // the part's first row in the source, for errors
	Resume      bool // whether to resume an unfinished part, instead of starting it again
	Driven      bool // whether a driver calls Join, so that the part needn't look at others
	Classes     map[string][]string
	// SourceClasses has the class names for column.ClassesOf, and Classes those of columns that no code has got.
	SourceClasses map[string][]string
	job.Fingerprint

	rowsPerShard int
	arrow        bool // whether the input has Arrow streams instead of blocks
	temporary    bool // whether a failure leaves nothing

	// The output sets these.
	logs     bool // whether the blocks of an unfinished table are kept
	oneTable bool // whether all shards go into one table, which can't be resumed
}

// status describes the progress of a part.
type status struct {
	progress
	// Probes has the last block.Probe of this part, and then of other parts. With them, Python
	// checks that its code still gives the same rows.
	Probes []json.RawMessage `json:"probes,omitempty"`
	Dir    string            `json:"dir"` // that has the rows
	// GiveUp is a file that Python creates before it ends the input, if it won't resume. If it is
	// empty, Python instead starts the part again, and sends no rows.
	GiveUp string `json:"give_up,omitempty"`
}

// Refusal is an error in the user's rows or options.
type Refusal struct{ error }

func refuse(format string, args ...any) error { return Refusal{fmt.Errorf(format, args...)} }

// ErrOvertaken says that another attempt at the same part was faster. The part can resume from
// what that one has stored.
var ErrOvertaken = errors.New("another process is writing the same rows")

// Write writes its input to out, a directory or a URL, which is complete when the last part is done.
//
// The first line of the input is a JSON object. If it has a "job", what is written survives a
// kill, and Write answers with a line that has the status. Python checks the stored rows, and
// consents with another line. Write asks like this again before it joins several parts, and while
// it waits for another process.
//
// Unless the part is done, its rows follow: blocks up to an empty one, or Arrow streams if the
// first line has "arrow".
func Write(ctx context.Context, out string, rowsPerShard int, input io.Reader, answers io.Writer) (err error) {
	p := &part{caller: newCaller(input, answers), out: out}
	var request struct {
		Job   *Job
		Arrow bool
	}
	if err := readLine(p.in, &request); err != nil {
		return err
	}
	p.Job = Job{Parts: 1, temporary: true}
	if request.Job != nil {
		p.Job = *request.Job
		p.Fingerprint = withoutSecrets(p.Fingerprint)
	}
	p.rowsPerShard, p.arrow = rowsPerShard, request.Arrow
	p.work, err = outputAt(out).open(ctx, &p.Job)
	if err != nil {
		return err
	}
	defer func() { p.work.close(err) }()
	_, err = job.Run(job.Steps{
		Finished: p.finished,
		Work:     func() error { return p.write(ctx) },
		Join: func() (bool, error) {
			if p.Driven {
				return false, nil
			}
			return p.join(ctx)
		},
		Clean: p.work.clean,
	})
	if err == nil && p.interrupted {
		return fmt.Errorf("%s: %w, and has finished", out, ErrOvertaken)
	}
	return err
}

// part is a Job that runs.
type part struct {
	Job
	caller
	out         string
	work        work
	asked       bool   // whether Python has got a status
	interrupted bool   // whether Python has sent rows, and not all were stored
	giveUp      string // see status.GiveUp
	state       state
	saved       time.Time // when the state was last saved
	probed      bool      // whether this process has saved a probe
	all         tally     // of all rows of the part
	open        table     // takes the next rows
}

// caller is the Python process on the other side of the pipes.
type caller struct {
	in      *bufio.Reader
	answers *json.Encoder
}

func newCaller(input io.Reader, answers io.Writer) caller {
	return caller{bufio.NewReaderSize(input, 1<<20), json.NewEncoder(answers)}
}

// tell sends a line, and waits for Python's consent.
func (c caller) tell(line any) error {
	if err := c.answers.Encode(line); err != nil {
		return err
	}
	return readLine(c.in, new(struct{}))
}

// waiting tells Python why nothing happens. It fails if Python has given up.
func (c caller) waiting(why error) error {
	return c.tell(map[string]string{"waiting": why.Error()})
}

// ask sends a status to Python, and waits for its consent.
func (p *part) ask(s status) error {
	if p.temporary { // it has no stored rows to check
		return nil
	}
	p.asked = true
	return p.tell(s)
}

// finished reports whether the output is complete, and tells Python if that waits for a status.
func (p *part) finished() (bool, error) {
	if p.temporary {
		return false, nil
	}
	states, err := p.work.written()
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	var s state
	if len(states) > 0 {
		s = states[min(p.Part, len(states)-1)]
	}
	err = p.check(s, p.out)
	if err == nil && !p.asked {
		err = p.ask(status{progress: progress{Rows: s.Rows, Done: true}, Probes: []json.RawMessage{s.Probe}, Dir: p.out})
	}
	return err == nil, err
}

// write completes the part.
func (p *part) write(ctx context.Context) (err error) {
	defer func() {
		p.open.abort()
		p.work.release(p, err)
	}()
	if err := p.work.take(ctx, p); err != nil {
		return err
	}
	var other json.RawMessage
	if !p.Driven && !p.temporary {
		other, err = p.work.otherProbe()
		if err != nil {
			return err
		}
	}
	if err := p.work.begin(ctx, p); err != nil {
		return err
	}
	stored := progress{Rows: p.all.Rows - p.all.Begun, Used: p.all.Used} // Python sends the begun rows again
	if p.state.Done {
		stored = progress{Rows: p.state.Rows, Done: true}
	}
	err = p.ask(status{stored, []json.RawMessage{p.state.Probe, other}, p.work.name(), p.giveUp})
	if err != nil || stored.Done {
		return err
	}
	p.interrupted = true
	p.saved = time.Now()
	if p.arrow {
		err = p.receiveArrow(ctx)
	} else {
		err = p.receiveBlocks(ctx)
	}
	if err != nil {
		return err
	}
	p.state.Done = true
	err = p.save()
	p.interrupted = err != nil
	return err
}
