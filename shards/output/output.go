// Package output writes tables in parts, to a folder or to an object store. It is the mechanism behind
// convert and Python's write, which only supply the rows. To write shards, call shards.Create or
// convert.Write.
//
// A [Job] has one or more parts, and each process makes an [Attempt] at one of them. First it compares
// its plan, which says what is written, with the stored one. Then it writes its rows as a series of
// small tables, the segments. A segment counts once it is recorded, together with a note of the caller,
// such as how many rows of the source are used up. A last record says that the part is done. The
// attempt that finds all parts done joins their segments in order, and removes the records. Only then
// do readers see the output. It has a receipt: a hidden file that lets a late attempt tell its own
// finished job from another's.
//
// For example, part 0 of 2 records three segments and is done, and part 1 is killed during its second
// segment. The next attempt at part 1 gets the note of its first segment, and goes on from there. When
// it is done, it joins both parts. If a scheduler then runs part 0 again, that finds the receipt, and
// has nothing to do.
//
// A [Target] keeps the segments and the records. A folder (folder.go, folderattempt.go) keeps them in a
// hidden directory beside it, and appears by one rename. A lock gives each part to one attempt at a
// time, so a second attempt waits. A Repeatable job needs no lock, since all its attempts write the
// same.
//
// An object store has neither locks nor renames, so two attempts at a part both run. store.go passes
// their work to package [upload], whose comment explains which attempt wins and which objects are
// removed. Each segment is one shard of upload.Attempt.Add, and its note goes into that shard's record.
// The receipt is a hidden file of upload.Attempt.Join. An attempt that loses a segment to one with other
// rows gets upload.ErrOvertaken. [Job.Run] returns that error, unless the job is finished by then and
// Writer.Accept accepts its receipt.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
package output

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/shards/upload"
)

// Job describes one part of a job. Its plan and its notes are JSON objects.
type Job struct {
	Out     string // a folder, or the URL of a prefix
	Suffix  string // of the hidden directory beside a folder, such as ".parts"
	Receipt string // the name of that file in the output. A temporary job has none.
	upload.Config

	// Repeatable says that all attempts at a part write the same segments, and resume. They then need
	// no lock, and the first attempt at any part stores the plan.
	Repeatable bool
	// Waiting is called again and again while another process has the part's lock, until it fails.
	Waiting func(why error) error
	// Compare, unless it is nil, gets notes of other parts before this one changes, until it has enough.
	Compare func(note json.RawMessage) (enough bool, err error)
}

// Target is the folder or the prefix of a Job.
type Target interface {
	// Name returns the directory or the URL that has the unfinished work.
	Name() string
	// Check fails if the output can't be written, or has files of others. It leaves nothing.
	Check(ctx context.Context) (finished bool, err error)
	// Status describes the job. Later calls read only the records that have changed.
	Status(ctx context.Context) (Status, error)
	// Announce stores the plan before any part begins, or fails if another is stored.
	Announce(ctx context.Context) error
	// Discard removes an unfinished job.
	Discard(ctx context.Context) error

	begin(ctx context.Context) (attempt, error)
}

// Target returns the target that j.Out names.
func (j Job) Target() Target {
	if upload.IsURL(j.Out) {
		return &store{Job: j, watcher: upload.Watcher{URL: j.Out}}
	}
	return &folder{Job: j, dir: job.Dir(j.Out, j.Suffix)}
}

// Status describes a job that may be running.
type Status struct {
	Receipt []byte          // nil unless the output is finished
	Plan    json.RawMessage // nil if no part has begun
	Parts   map[int]Part    // those that have a note, without their Segments
}

// Part is what a part has recorded.
type Part struct {
	Name     string // what to remove to write the part again
	Done     bool
	Note     json.RawMessage   // the last one
	Segments []json.RawMessage // their notes. Writer.Write may not get them if the part is done.
}

// TableName is the name of a segment's table in the segment's directory.
const TableName = "table"

// Attempt writes the segments of one part.
type Attempt interface {
	// Dir returns the local directory of a segment. For a folder, its files survive a kill.
	Dir(segment int) string
	// Add records the next segment as rows of one of Job.Tables. In a store, a segment has one shard.
	Add(segment int, table string, note json.RawMessage) error
	// Save notes progress between segments, if the target can. It may run beside Add.
	Save(note json.RawMessage) error
	// Done records that the part has all its segments, unless it was done before.
	Done(note json.RawMessage) error
	// Truncate removes a folder's segments from this one on.
	Truncate(segment int) error
	// Rewrite replaces a segment of any part for the join, by the table that write makes of it.
	Rewrite(part, segment int, write func(from, to string) error) error
	// Clean removes the job, once the output is complete or has turned out to have no rows.
	Clean() error
}

// attempt adds the methods that only Run calls.
type attempt interface {
	Attempt
	// finished reports whether the output is complete, and returns its receipt.
	finished() (finished bool, receipt []byte, err error)
	// work claims the part, keeps or removes what that has recorded, and calls write with the rest.
	work(write func(Part) error) error
	// parts returns all parts, or nil if one isn't done.
	parts() ([]Part, error)
	// join makes the output of the segments that parts has found.
	join(receipt []byte) error
	// close ends the attempt. With abort, a store removes the segments that no other attempt may need.
	close(err error, abort bool)
}

// Writer is what a command adds to a Job.
type Writer struct {
	// Write adds the segments that the part lacks, and calls Done. If it is nil, Run only joins.
	Write func(a Attempt, recorded Part) error
	// Join prepares the segments of all parts, and returns the receipt. If it is nil, Run doesn't join.
	Join func(a Attempt, parts []Part) (receipt []byte, err error)
	// Accept fails unless the receipt of a finished output is of this job.
	Accept func(receipt []byte) error
	// GivesUp, unless it is nil, reports whether nobody will resume after Run has ended with err.
	GivesUp func(err error) bool
}

// Run does what is left of the part and of the join, and reports whether the output is complete.
func (j Job) Run(ctx context.Context, w Writer) (complete bool, err error) {
	a, err := j.Target().begin(ctx)
	if err != nil {
		return false, err
	}
	defer func() { a.close(err, w.GivesUp != nil && w.GivesUp(err)) }()
	finished := func() (bool, error) {
		finished, receipt, err := a.finished()
		if finished && !j.Temporary {
			err = w.Accept(receipt)
		}
		return finished && err == nil, err
	}
	work := func() error {
		if w.Write == nil {
			return nil
		}
		return a.work(func(recorded Part) error { return w.Write(a, recorded) })
	}
	join := func() (bool, error) {
		if w.Join == nil {
			return false, nil
		}
		parts, err := a.parts()
		if parts == nil || err != nil {
			return false, err
		}
		receipt, err := w.Join(a, parts)
		if err == nil {
			err = a.join(receipt)
		}
		if err == nil {
			_, err = finished() // another job may have been faster
		}
		return true, err
	}
	return job.Run(job.Steps{Finished: finished, Work: work, Join: join, Clean: a.Clean})
}

// Occupied is the error if an output has files. It wraps fs.ErrExist.
type Occupied string

// Error names the output and the cure. It must not advise removing the files, because they are the
// source if the user has swapped the arguments.
func (o Occupied) Error() string {
	if upload.IsURL(string(o)) {
		return fmt.Sprintf("%s already exists; choose a different prefix", string(o))
	}
	return fmt.Sprintf("%s already exists; choose a different directory", string(o))
}

// Unwrap returns fs.ErrExist.
func (Occupied) Unwrap() error { return fs.ErrExist }

// optional drops the error of reading a file that doesn't exist.
func optional(content []byte, err error) ([]byte, error) {
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return content, err
}
