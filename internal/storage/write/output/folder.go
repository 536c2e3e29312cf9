package output

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// Until all parts are done, a hidden directory next to the output contains these files:
//
//	job.json        the plan, if the job is announced or repeatable
//	3/part.json     the record of part 3, merged with the plan
//	3/0/table/      the table of its segment 0
//	3/0/shard.json  the record of that segment
//	3/0/fitted/     the replacement table created by Rewrite
//	joined/         becomes the output
const (
	planName   = "job.json"
	partName   = "part.json"
	fittedName = "fitted"
	joinedName = "joined"

	// RecordName is the name of a segment's record in the segment's directory.
	RecordName = "shard.json"
)

// record is the content of the JSON progress file of a part or segment. In the file, these fields are merged into one
// object with the caller's note.
type record struct {
	Parts    int    `json:"parts,omitempty"`
	Done     bool   `json:"done,omitempty"`
	Segments int    `json:"shards,omitempty"` // the number of segments in a completed part
	Table    string `json:"table,omitempty"`  // the table that a segment belongs to

	text json.RawMessage // the raw file content; nil if the file is missing
	file fs.FileInfo     // set by Status, to detect changes to the file
}

func readRecord(name string) (r record, err error) {
	r.text, err = ignoreNotExist(disk.ReadFile(name))
	if r.text == nil || err != nil {
		return record{}, err
	}
	if err := json.Unmarshal(r.text, &r); err != nil {
		return record{}, fmt.Errorf("progress file %s is corrupt: %w; remove directory %s so that it can be written again",
			name, err, slashpath.Dir(name))
	}
	return r, nil
}

// folder implements Target for an output directory on a file system.
type folder struct {
	Job
	dir           string         // the hidden work directory next to the output
	cachedRecords map[int]record // the records read by the last call to Status, by part
}

// writeRecord merges objects and r into one JSON object, and writes it atomically to the file name. For duplicate
// keys, later objects override earlier ones, and r overrides them all.
func (f *folder) writeRecord(name string, r record, objects ...json.RawMessage) error {
	encoded, err := json.Marshal(r)
	all := map[string]json.RawMessage{}
	for _, object := range append(objects, encoded) {
		if err == nil && object != nil {
			err = json.Unmarshal(object, &all)
		}
	}
	if err != nil {
		return err
	}
	text, err := json.Marshal(all)
	if err != nil {
		return err
	}
	return atomicdir.WriteFile(name, append(text, '\n'), atomicdir.FileOptions{Volatile: f.Temporary})
}

func (f *folder) Name() string { return f.dir }

func (f *folder) partDir(part int) string { return slashpath.Join(f.dir, strconv.Itoa(part)) }

func (f *folder) partFile(part int) string { return slashpath.Join(f.partDir(part), partName) }

func (f *folder) segmentDir(part, segment int) string {
	return slashpath.Join(f.partDir(part), strconv.Itoa(segment))
}

// readReceipt returns the content of the receipt file, which identifies the job that wrote the output. It returns nil
// if the output is unfinished or the job is temporary.
func (f *folder) readReceipt() ([]byte, error) {
	if f.Temporary {
		return nil, nil
	}
	return ignoreNotExist(disk.ReadFile(slashpath.Join(f.Out, f.Receipt)))
}

func (f *folder) Check(context.Context) (finished bool, err error) {
	if finished, err := f.checkExisting(); finished || err != nil {
		return finished, err
	}
	first := f.Out // the outermost directory that the job must create
	for !mayExist(slashpath.Dir(first)) && slashpath.Dir(first) != first {
		first = slashpath.Dir(first)
	}
	trial, err := atomicdir.New(first)
	if err != nil {
		return false, atomicdir.Unwritable(f.Out, err)
	}
	_ = trial.Remove() // on failure, the next job removes it
	return false, atomicdir.Check(first)
}

// checkExisting reports whether the output path contains a finished output. It returns an error if the path contains
// anything else, apart from an empty directory.
func (f *folder) checkExisting() (finished bool, err error) {
	info, err := os.Lstat(f.Out)
	if fault.IsAbsent(err) {
		return false, nil
	} else if err != nil {
		return false, atomicdir.Unwritable(f.Out, err)
	}
	entries, err := os.ReadDir(f.Out)
	if fault.IsStorageFailure(err) {
		return false, err
	}
	if receipt, err := f.readReceipt(); receipt != nil || fault.IsStorageFailure(err) {
		return err == nil, err
	}
	if !info.IsDir() || len(entries) > 0 {
		return false, Occupied(f.Out)
	}
	return false, nil
}

func (f *folder) Status(context.Context) (Status, error) {
	numbers, err := listNumberedEntries(f.dir)
	if err != nil {
		return Status{}, err
	}
	plan, err := readRecord(slashpath.Join(f.dir, planName))
	if err != nil {
		return Status{}, err
	}
	status, seen := Status{Plan: plan.text, Parts: map[int]Part{}}, map[int]record{}
	for _, i := range numbers {
		seen[i], err = f.loadPartRecord(i)
		if err != nil {
			return Status{}, err
		}
		if r := seen[i]; r.text != nil {
			status.Parts[i] = Part{Name: f.partDir(i), Done: r.Done, Note: r.text, Plan: r.text}
		}
		if status.Plan == nil {
			status.Plan = seen[i].text
		}
	}
	f.cachedRecords = seen
	status.Receipt, err = f.readReceipt() // read last, because a join writes the receipt before it removes the records
	return status, err
}

// loadPartRecord returns the progress record of part. It reuses the record cached by Status if the part is done and
// its file is unchanged.
func (f *folder) loadPartRecord(part int) (record, error) {
	file, _ := os.Stat(f.partFile(part)) // after an error, the record is read again
	if old := f.cachedRecords[part]; old.Done && os.SameFile(old.file, file) && old.file.ModTime().Equal(file.ModTime()) {
		return old, nil
	}
	r, err := readRecord(f.partFile(part))
	r.file = file
	return r, err
}

func (f *folder) Announce(context.Context) error {
	if err := atomicdir.MkdirAll(f.dir); err != nil {
		return err
	}
	name := slashpath.Join(f.dir, planName)
	_, err := os.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		err = atomicdir.WriteFile(name, f.Plan, atomicdir.FileOptions{KeepOld: true})
	}
	if err != nil {
		return err
	}
	return f.checkPlan()
}

// checkPlan returns an error if the stored plan (the job's settings) is missing or incompatible with this job.
func (f *folder) checkPlan() error {
	plan, err := readRecord(slashpath.Join(f.dir, planName))
	if err != nil {
		return err
	}
	if plan.text == nil {
		return fmt.Errorf("no write in progress was found in directory %s; "+
			"check that the write was not aborted, "+
			"and that the output is on storage that all machines share, such as NFS or s3://bucket/data", f.dir)
	}
	return f.Agree(plan.text)
}

func (f *folder) Discard(context.Context) error {
	if err := disk.RemoveAll(slashpath.Join(f.dir, planName)); err != nil { // prevent more parts from starting
		return err
	}
	numbers, err := listNumberedEntries(f.dir)
	if err != nil {
		return err
	}
	for _, i := range numbers {
		if err := f.lock(i, f.Waiting); err != nil {
			return err
		}
		if err := f.clearPart(i); err != nil {
			return errors.Join(err, atomicdir.Unlock(f.partDir(i)))
		}
		_ = atomicdir.RemoveLocked(f.partDir(i)) // RemoveAll below removes any leftovers
	}
	return disk.RemoveAll(f.dir)
}

// lock acquires the lock on part's directory. While another process holds the lock, it calls wait between retries,
// and gives up if wait returns an error.
func (f *folder) lock(part int, wait func(why error) error) error {
	for {
		err := atomicdir.MkdirAll(f.partDir(part))
		if err == nil {
			err = atomicdir.Lock(f.partDir(part))
		}
		switch {
		case err == nil, errors.Is(err, errors.ErrUnsupported):
			return nil
		case errors.Is(err, atomicdir.ErrBusy):
			err = wait(err)
		case errors.Is(err, fs.ErrNotExist) && mayExist(slashpath.Dir(f.dir)): // another process removed the directory
			err = nil
		}
		if err != nil {
			return err
		}
	}
}

// clearPart removes the progress record and segments of part. The record is removed first, so that a crash cannot
// leave it referring to missing segments.
func (f *folder) clearPart(part int) error {
	if err := disk.RemoveAll(f.partFile(part)); err != nil {
		return err
	}
	return f.removeSegments(part, 0)
}

func (f *folder) removeSegments(part, first int) error {
	segments, err := listNumberedEntries(f.partDir(part))
	for _, segment := range segments {
		if segment >= first {
			err = errors.Join(err, disk.RemoveAll(f.segmentDir(part, segment)))
		}
	}
	return err
}

// listNumberedEntries returns the numeric entry names in dir as integers. It returns nil if dir does not exist.
func listNumberedEntries(dir string) (numbers []int, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if i, err := strconv.Atoi(e.Name()); err == nil {
			numbers = append(numbers, i)
		}
	}
	return numbers, err
}

// mayExist reports whether a file may exist. After an error it returns true, so that the caller keeps or accesses the file.
func mayExist(name string) bool {
	_, err := os.Lstat(name)
	return !errors.Is(err, fs.ErrNotExist)
}
