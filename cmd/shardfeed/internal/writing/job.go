// Package writing stores the rows that Python's shardfeed.write sends.
//
// Every write is a job of one or more parts. A part writes its rows to tables in a hidden
// directory, and the last part joins all tables. To keep its progress, a part makes a table of
// each shard, and logs the blocks of the unfinished one. A temporary job writes one table and no log.
package writing

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/internal/job"
)

// The work for the directory out lies beside it until all parts are done:
//
//	.out.writing/3/part.json     the state of part 3
//	.out.writing/3/0/log         the blocks of its table 0, until that is full
//	.out.writing/3/0/table/      then the table
//	.out.writing/3/0/shard.json  and its tally
//	.out.writing/3/0/old/        the rows so far, while they are copied to wider columns
//	.out.writing/3/0/fitted/     the table again, if other tables have changed its columns
//	.out.writing/joined/         becomes out
//	out/.written                 the states of all parts
const (
	partName    = "part.json"
	logName     = "log"
	tableName   = "table"
	tallyName   = "shard.json"
	oldName     = "old"
	fittedName  = "fitted"
	joinedName  = "joined"
	writtenName = ".written"
)

// Job describes one part of a write.
type Job struct {
	Part, Parts int
	First       int  // the part's first row in the source, for errors
	Resume      bool // whether to resume an unfinished part, instead of starting it again
	Classes     map[string][]string
	job.Fingerprint

	rowsPerShard int
	arrow        *arrowRows // nil if the input has blocks
	temporary    bool       // whether a failure leaves nothing
}

// status describes the progress of a part.
type status struct {
	Rows int  `json:"rows"` // that are written
	Used int  `json:"used"` // rows of the source that gave them
	Done bool `json:"done"`
	// Probes has the last block.Probe of this part, and then of other parts. With them, Python
	// checks that its code still gives the same rows.
	Probes []json.RawMessage `json:"probes,omitempty"`
	Dir    string            `json:"dir"` // that has the rows
}

// Refusal is an error in the user's rows or options.
type Refusal struct{ error }

func refuse(format string, args ...any) error { return Refusal{fmt.Errorf(format, args...)} }

// Write writes its input to the directory out, which appears when the last part is done.
//
// The first line of the input is a JSON object. If it has a "job", what is written survives a
// kill, and Write answers with a line that has the status. Python checks the stored rows, and
// consents with another line. Write asks like this again before it joins several parts.
//
// Unless the part is done, its rows follow: blocks up to an empty one, or an Arrow IPC stream if
// the first line has "arrow".
func Write(ctx context.Context, out string, rowsPerShard int, input io.Reader, answers io.Writer) (err error) {
	p := &part{out: out, in: bufio.NewReaderSize(input, 1<<20), answers: answers}
	var request struct {
		Job   *Job
		Arrow *arrowRows
	}
	if err := readLine(p.in, &request); err != nil {
		return err
	}
	if err := atomicdir.Check(out); err != nil {
		return err
	}
	if request.Job != nil {
		p.Job, p.work = *request.Job, job.Dir(out, ".writing")
	} else {
		var temp *atomicdir.Dir
		if temp, err = atomicdir.New(out); err != nil {
			return err
		}
		defer func() { _ = temp.End(err) }() // if this fails, the next write removes it
		p.Job, p.work = Job{Parts: 1, temporary: true}, temp.Name
	}
	p.rowsPerShard, p.arrow = rowsPerShard, request.Arrow
	_, err = job.Run(job.Steps{
		Finished: p.finished,
		Work:     func() error { return p.write(ctx) },
		Join:     func() (bool, error) { return p.join(ctx) },
		Clean: func() error {
			_ = os.RemoveAll(p.work) // if another part still adds files, it removes them
			return nil
		},
	})
	return err
}

// part is a Job that runs.
type part struct {
	Job
	out, work string
	in        *bufio.Reader
	answers   io.Writer
	asked     bool // whether Python has got a status
	state     state
	saved     time.Time // when the state was last saved
	all       tally     // of all rows of the part
	open      table     // takes the next rows
}

func (p *part) partDir(i int) string { return filepath.Join(p.work, strconv.Itoa(i)) }

// ask sends a status to Python, and waits for its consent.
func (p *part) ask(s status) error {
	if p.temporary { // it has no stored rows to check
		return nil
	}
	p.asked = true
	if err := json.NewEncoder(p.answers).Encode(s); err != nil {
		return err
	}
	return readLine(p.in, new(struct{}))
}

// finished reports whether the output is complete, and tells Python if that waits for a status.
func (p *part) finished() (bool, error) {
	s, err := p.written()
	if errors.Is(err, fs.ErrNotExist) || p.temporary {
		return false, nil
	}
	if err == nil && !p.asked {
		err = p.ask(s)
	}
	return err == nil, err
}

// write completes the part.
func (p *part) write(ctx context.Context) (err error) {
	dir := p.partDir(p.Part)
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	err = atomicdir.Lock(dir)
	if errors.Is(err, atomicdir.ErrBusy) {
		return fmt.Errorf("%s is being written: wait, or give each process its own part: %w", p.out, err)
	}
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	defer func() {
		p.open.abort()
		if err != nil && !p.state.Done && !exists(p.tableDir(p.Part, 0)) { // there is nothing to keep
			_ = errors.Join(os.Remove(filepath.Join(dir, partName)), atomicdir.RemoveLocked(dir), os.Remove(p.work))
		}
		_ = atomicdir.Unlock(dir) // so does the end of the process
	}()
	s, err := p.begin(ctx)
	if err == nil {
		err = p.ask(s)
	}
	if err != nil || s.Done {
		return err
	}
	if p.arrow == nil {
		err = p.receiveBlocks(ctx)
	} else {
		err = p.receiveArrow(ctx)
	}
	if err != nil {
		return err
	}
	p.state.Rows, p.state.Done = p.all.Rows, true
	return p.save()
}

// begin checks the existing work, and keeps or removes this part's files.
func (p *part) begin(ctx context.Context) (status, error) {
	err := readJSON(filepath.Join(p.partDir(p.Part), partName), &p.state)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return status{}, err
	}
	found := err == nil
	alone := p.Parts == 1 && p.state.Parts == 1
	if found && (p.Resume || !alone) {
		if err := p.check(p.state, p.work); err != nil {
			return status{}, err
		}
	}
	other, err := p.otherProbe()
	if err != nil {
		return status{}, err
	}
	switch {
	case p.state.Done && (p.Resume || p.Parts > 1): // keep it
	case found && p.Resume && p.arrow == nil:
		err = p.restore(ctx)
		p.state.Rows = p.all.Rows
	default:
		err = p.reset()
	}
	return status{p.state.Rows, p.all.Used, p.state.Done, []json.RawMessage{p.state.Probe, other}, p.work}, err
}

// reset starts the part again. It removes the state first and saves it last, in case of a kill.
func (p *part) reset() error {
	p.state = state{Version: version, Parts: p.Parts, Fingerprint: p.Fingerprint}
	err := errors.Join(os.RemoveAll(filepath.Join(p.partDir(p.Part), partName)), p.removeTables(0))
	if p.Parts == 1 {
		err = errors.Join(err, os.RemoveAll(filepath.Join(p.work, joinedName)))
	}
	if err != nil {
		return err
	}
	return p.save()
}
