// Package output writes tables in parts, to a directory or to object storage. It implements convert and
// Python's shardfeed.write, which only supply the rows. To write shards, call shards.Create or convert.Write.
//
// A [Job] has one or more parts, and each process makes an [Attempt] at one of them. An attempt first compares
// its plan, which describes what is being written, with the stored plan. It then writes its rows as a series of
// small tables called segments. Each segment is committed by a record that includes a note from the caller,
// such as the number of source rows consumed. A final record marks the part as done. The attempt that finds all
// parts done joins their segments in order and removes the records. Only then can readers see the output.
// The output includes a receipt: a hidden file from which a late attempt can tell that its own job wrote the output.
//
// For example, part 0 of 2 records three segments and finishes, and part 1 is killed during its second
// segment. The next attempt at part 1 receives the note of the first segment and resumes from there. When
// it is done, it joins both parts. If a scheduler then runs part 0 again, that attempt finds the receipt and
// does nothing.
package output

// A [Target] stores the segments and records. A directory target (folder.go, folderattempt.go) keeps them in a
// hidden directory next to the output, which it publishes with a single rename. Each part has a lock, so a second
// attempt at the same part waits. A Repeatable job requires no lock, because all its attempts write the same data.
//
// Object storage has neither locks nor renames, so two attempts at a part both run. store.go delegates to package
// upload, whose doc.go explains which attempt wins and which objects are removed. Each segment is one shard
// passed to upload.Attempt.Add, and its note is stored in that shard's record. The receipt is a hidden file written by
// upload.Attempt.Join. An attempt fails with upload.ErrOvertaken if another has recorded different rows for the same
// segment. [Job.Run] returns that error, unless the job is finished by then and Writer.Accept accepts its receipt.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
)

// Job describes one part of a job. Its plan and its notes are JSON objects.
type Job struct {
	Out     string // the output directory, or the URL of a prefix
	Suffix  string // the suffix of the hidden directory next to the output, such as ".parts"
	Receipt string // the file name of the receipt; a temporary job has none
	upload.Config

	// Repeatable indicates that all attempts at a part write the same segments and resume. They then require
	// no lock, and the first attempt at any part stores the plan.
	Repeatable bool
	// KeepsEmptyPart keeps the part's record, and thus its plan, even if the attempt fails before its first segment.
	KeepsEmptyPart bool
	// Waiting is called repeatedly while another process holds the part's lock. Returning an error ends the wait.
	Waiting func(why error) error
	// Compare, if not nil, receives the notes of other parts before this part is modified, until it returns true.
	Compare func(note json.RawMessage) (enough bool, err error)
}

// Target is the directory or object storage prefix that a Job writes to.
type Target interface {
	// Name returns the directory or URL that contains the unfinished work.
	Name() string
	// Check fails if the output is not writable or contains unrelated files. It leaves no files behind.
	Check(ctx context.Context) (finished bool, err error)
	// Status describes the job. Later calls read only the records that have changed.
	Status(ctx context.Context) (Status, error)
	// Announce stores the plan before any part begins. It fails if a different plan is already stored.
	Announce(ctx context.Context) error
	// Discard removes an unfinished job.
	Discard(ctx context.Context) error

	begin(ctx context.Context) (attempt, error)
}

// Target returns the target that j.Out names.
func (j Job) Target() Target {
	if upload.IsURL(j.Out) {
		return &store{Job: j, watcher: upload.Watcher{URL: j.Out, Session: j.Session}}
	}
	return &folder{Job: j, dir: job.Dir(j.Out, j.Suffix)}
}

// Status describes a job that may be running.
type Status struct {
	Receipt []byte          // nil unless the output is finished
	Plan    json.RawMessage // nil if no part has begun
	Parts   map[int]Part    // the parts that have a note, without their Segments
}

// Part describes the recorded progress of one part of a job.
type Part struct {
	Name     string // the path to remove in order to write the part again
	Done     bool
	Note     json.RawMessage   // the most recent note
	Plan     json.RawMessage   // the plan of the attempt that stored Note; set only by Target.Status
	Segments []json.RawMessage // the note of each segment; Writer.Write may not receive these if the part is done
}

// TableName is the name of a segment's table in the segment's directory.
const TableName = "table"

// Attempt writes the segments of one part.
type Attempt interface {
	// Dir returns the local directory of a segment. For a directory target, it persists if the process is killed.
	Dir(segment int) string
	// Add records the next segment as rows of one of Job.Tables. In object storage, a segment has one shard.
	Add(segment int, table string, note json.RawMessage) error
	// Save records progress between segments, if the target supports it. It may run concurrently with Add.
	Save(note json.RawMessage) error
	// Done records that the part has all its segments, unless it was done before.
	Done(note json.RawMessage) error
	// Truncate removes the given segment and all later ones. Only directory targets support it.
	Truncate(segment int) error
	// Rewrite replaces a segment of any part, for the join, with the table that write creates from it.
	Rewrite(part, segment int, write func(from, to string) error) error
	// Clean removes the job, once the output is complete or has turned out to have no rows.
	Clean() error
}

// attempt extends Attempt with the methods that only Job.Run calls.
type attempt interface {
	Attempt
	// checkFinished reports whether the output is complete, and returns its receipt.
	checkFinished() (checkFinished bool, receipt []byte, err error)
	// writePart claims the part, resumes or discards its recorded progress, and calls write with the progress that
	// remains.
	writePart(write func(Part) error) error
	// completedParts returns all parts, or nil if any part is not done.
	completedParts() ([]Part, error)
	// join assembles the output from the segments found by completedParts.
	join(receipt []byte) error
	// close ends the attempt. If abort is set, an object store target also removes the segments that no other attempt
	// can need.
	close(err error, abort bool)
}

// Writer contains the callbacks with which a command supplies the content of a Job.
type Writer struct {
	// Write adds the part's remaining segments and calls Done. If it is nil, Run only joins.
	Write func(a Attempt, recorded Part) error
	// Join prepares the segments of all parts, and returns the receipt. If it is nil, Run doesn't join.
	Join func(a Attempt, parts []Part) (receipt []byte, err error)
	// Accept returns an error unless the receipt of a finished output belongs to this job.
	Accept func(receipt []byte) error
	// GivesUp, if not nil, reports whether the job will be abandoned rather than resumed after Run returns err.
	GivesUp func(err error) bool
}

// Run finishes writing the part, joins the parts if all are done, and reports whether the output is complete.
func (j Job) Run(ctx context.Context, w Writer) (complete bool, err error) {
	a, err := j.Target().begin(ctx)
	if err != nil {
		return false, err
	}
	defer func() { a.close(err, w.GivesUp != nil && w.GivesUp(err)) }()
	finished := func() (bool, error) {
		finished, receipt, err := a.checkFinished()
		if finished && !j.Temporary {
			err = w.Accept(receipt)
		}
		return finished && err == nil, err
	}
	work := func() error {
		if w.Write == nil {
			return nil
		}
		return a.writePart(func(recorded Part) error { return w.Write(a, recorded) })
	}
	join := func() (bool, error) {
		if w.Join == nil {
			return false, nil
		}
		parts, err := a.completedParts()
		if parts == nil || err != nil {
			return false, err
		}
		receipt, err := w.Join(a, parts)
		if err == nil {
			err = a.join(receipt)
		}
		if err == nil {
			_, err = finished() // another job may have finished the output first
		}
		return true, err
	}
	return job.Run(job.Steps{Finished: finished, Work: work, Join: join, Clean: a.Clean})
}

// Occupied is returned when the output already contains files. It wraps fs.ErrExist.
type Occupied string

// Error names the output and suggests a fix. It must not advise removing the files, because they are the
// source if the user has swapped the arguments.
func (o Occupied) Error() string {
	if upload.IsURL(string(o)) {
		return fmt.Sprintf("%s already exists; choose a different prefix", string(o))
	}
	return fmt.Sprintf("%s already exists; choose a different directory", string(o))
}

// Unwrap returns fs.ErrExist.
func (Occupied) Unwrap() error { return fs.ErrExist }

// ignoreNotExist passes through the result of reading a file, except that it returns nil, nil if the file does not
// exist.
func ignoreNotExist(content []byte, err error) ([]byte, error) {
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return content, err
}
