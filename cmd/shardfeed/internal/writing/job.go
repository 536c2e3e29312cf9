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
)

// The work for the directory out lies beside it until all parts are done:
//
//	.out.writing/3/part.json     the state of part 3
//	.out.writing/3/0/log         the blocks of its shard 0, until that is full
//	.out.writing/3/0/table/      then the shard
//	.out.writing/3/0/shard.json  and its tally
//	.out.writing/3/0/fitted/     the shard again, if other shards have changed its columns
//	.out.writing/joined/         becomes out
//	out/.written                 the states of all parts
const (
	partName    = "part.json"
	logName     = "log"
	tableName   = "table"
	shardName   = "shard.json"
	fittedName  = "fitted"
	joinedName  = "joined"
	writtenName = ".written"
)

// Job is one part of the rows of a directory. What it has received survives a kill.
type Job struct {
	Part, Parts  int
	First        int  // the part's first row in the source, for errors
	Resume       bool // whether to go on with an unfinished part, instead of starting it again
	RowsPerShard int
	Classes      map[string][]string
	// Plan must be the same in all parts and runs. Its keys are words for the user.
	Plan map[string]string
	// Checks is like Plan, but a key counts only if both have it: earlier versions stored none.
	Checks map[string]string
	// Table, if not nil, writes all rows of the part at once, and no blocks are read.
	Table func(dir string) (rows int, err error) `json:"-"`
}

// Status describes the progress of a part.
type Status struct {
	Rows int  `json:"rows"` // that are written
	Used int  `json:"used"` // rows of the source that gave them
	Done bool `json:"done"`
	// Probes has the last Block.Probe of this part, and then of other parts. With them, Python
	// checks that its code still gives the same rows.
	Probes []json.RawMessage `json:"probes,omitempty"`
	Dir    string            `json:"dir"` // that has the rows
}

// Refusal is an error in the user's rows or options.
type Refusal struct{ error }

func refuse(format string, args ...any) error { return Refusal{fmt.Errorf(format, args...)} }

// part is a Job that runs.
type part struct {
	Job
	out, work string
	state     state
	agreed    bool      // whether Python has consented to the Status
	all, open tally     // of all rows, and of those in the log
	log       *os.File  // nil until the next block
	saved     time.Time // when the state was
	record    []byte    // memory for logRecord
}

func (p *part) partDir(i int) string { return filepath.Join(p.work, strconv.Itoa(i)) }

// Run writes the part to the directory out, which appears when the last part is done. It answers
// with a line that has the Status, and reads a line of consent. Unless the part is done, blocks
// follow, up to one that stands for no rows. Before it joins several parts, it asks for consent
// again, with the probes of all others.
func (j Job) Run(ctx context.Context, out string, in *bufio.Reader, answer io.Writer) error {
	parent, name := filepath.Split(out)
	p := &part{Job: j, out: out, work: filepath.Join(parent, "."+name+".writing")}
	agree := func(s Status) error {
		if err := json.NewEncoder(answer).Encode(s); err != nil {
			return err
		}
		return ReadLine(in, new(struct{}))
	}
	s, err := p.written()
	if errors.Is(err, fs.ErrNotExist) {
		if err = p.write(ctx, in, agree); err != nil && !p.agreed {
			return err
		} else if err == nil {
			err = p.join(ctx, agree)
		}
		if _, unfinished := p.written(); unfinished != nil {
			return err
		}
		err = nil // another part may have joined the shards first
	} else if err == nil {
		err = agree(s)
	}
	if err == nil {
		_ = os.RemoveAll(p.work) // if another part still adds files, it removes them
	}
	return err
}

// write completes the part.
func (p *part) write(ctx context.Context, in *bufio.Reader, agree func(Status) error) (err error) {
	dir := p.partDir(p.Part)
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	if err := atomicdir.Lock(dir); errors.Is(err, atomicdir.ErrBusy) {
		return fmt.Errorf("%s is being written: wait, or give each process its own part: %w", p.out, err)
	} else if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	defer func() {
		if err != nil && !p.state.Done && !exists(p.shardDir(p.Part, 0)) { // there is nothing to keep
			_ = errors.Join(os.Remove(filepath.Join(dir, partName)), atomicdir.RemoveLocked(dir), os.Remove(p.work))
		}
		_ = atomicdir.Unlock(dir) // so does the end of the process
	}()
	s, err := p.begin(ctx)
	if err == nil {
		err = agree(s)
	}
	if p.agreed = err == nil; err != nil || s.Done {
		return err
	}
	if p.Table == nil {
		err = p.receive(ctx, in)
	} else {
		err = p.writeAtOnce()
	}
	if err != nil {
		return err
	}
	p.state.Rows, p.state.Done = p.all.Rows, true
	return p.save()
}

// begin checks the existing work, and keeps or removes this part's files.
func (p *part) begin(ctx context.Context) (Status, error) {
	err := readJSON(filepath.Join(p.partDir(p.Part), partName), &p.state)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Status{}, err
	}
	if alone := p.Parts == 1 && p.state.Parts == 1; err == nil && (p.Resume || !alone) {
		if err := p.check(p.state, p.work); err != nil {
			return Status{}, err
		}
	}
	keep := err == nil && (p.Resume && p.Table == nil || p.state.Done && (p.Resume || p.Parts > 1))
	other, err := p.otherProbe()
	if err != nil {
		return Status{}, err
	}
	if !keep {
		err = p.reset()
	} else if !p.state.Done {
		p.state.Shards = 0
		err = p.restore(ctx)
		p.state.Rows = p.all.Rows
	}
	return Status{p.state.Rows, p.all.Used, p.state.Done, []json.RawMessage{p.state.Probe, other}, p.work}, err
}

// reset starts the part again. Its state goes first and comes last, in case of a kill.
func (p *part) reset() error {
	p.state = state{Version: version, Parts: p.Parts, Plan: p.Plan, Checks: p.Checks}
	err := errors.Join(os.RemoveAll(filepath.Join(p.partDir(p.Part), partName)), p.removeShards(0))
	if p.Parts == 1 {
		err = errors.Join(err, os.RemoveAll(filepath.Join(p.work, joinedName)))
	}
	if err != nil {
		return err
	}
	return p.save()
}

func (p *part) writeAtOnce() (err error) {
	dir := p.shardDir(p.Part, 0)
	if p.all.Rows, err = p.Table(filepath.Join(dir, tableName)); err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	p.state.Shards = 1
	return writeJSON(filepath.Join(dir, shardName), dir, p.all)
}
