package output

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/write"
)

// folderAttempt implements Attempt on a file system. Segments stay in the directories where they were written until
// all parts are joined.
type folderAttempt struct {
	*folder
	ctx         context.Context
	temp        *atomicdir.Dir // the work directory of a temporary job; otherwise nil
	done        bool           // whether the part is recorded as done
	numSegments int            // the number of segments recorded so far
	joinInputs  [][]joinInput  // the segments to join, indexed by part
}

// joinInput is a segment to be joined into the output. dir contains its shards, and table names the destination in
// Job.Tables.
type joinInput struct{ dir, table string }

func (f *folder) begin(ctx context.Context) (_ attempt, err error) {
	if err := atomicdir.Check(f.Out); err != nil {
		return nil, err
	}
	a := &folderAttempt{folder: f, ctx: ctx}
	if f.Temporary {
		a.temp, err = atomicdir.New(f.Out)
		if err != nil {
			return nil, err
		}
		f.dir = a.temp.Name
	}
	return a, nil
}

func (a *folderAttempt) checkFinished() (bool, []byte, error) {
	receipt, err := a.readReceipt()
	return receipt != nil && err == nil, receipt, err
}

func (a *folderAttempt) writePart(write func(Part) error) (err error) {
	dir := a.partDir(a.Part)
	switch {
	case a.Temporary:
	case a.Repeatable:
		err = a.Announce(a.ctx)
	default:
		if err := a.lockPart(); err != nil {
			return err
		}
		defer func() {
			hasNothingToKeep := !a.done && !a.KeepsEmptyPart && !mayExist(a.Dir(0))
			if err != nil && hasNothingToKeep {
				_ = errors.Join(os.Remove(a.partFile(a.Part)), atomicdir.RemoveLocked(dir), os.Remove(a.dir))
			}
			_ = atomicdir.Unlock(dir) // on failure, the lock is released when the process exits
		}()
	}
	if err != nil {
		return err
	}
	if err := atomicdir.MkdirAll(dir); err != nil {
		return err
	}
	part, err := a.resume()
	if err != nil {
		return err
	}
	return write(part)
}

// lockPart acquires the lock on this attempt's part. If another process holds the lock, lockPart waits, except in a
// single-part job without Announced, where it returns an error.
func (a *folderAttempt) lockPart() error {
	if a.Announced {
		if err := a.checkPlan(); err != nil {
			return err
		}
	}
	return a.lock(a.Part, func(why error) error {
		if a.Parts == 1 && !a.Announced {
			return fmt.Errorf("%s is being written by another process: %w; "+
				"wait for it to finish, or assign each process its own part", a.Out, why)
		}
		return a.Waiting(why)
	})
}

// resume returns the progress that earlier attempts recorded for this part. If the part must restart instead, resume
// deletes that progress and returns an empty Part.
func (a *folderAttempt) resume() (Part, error) {
	r, err := readRecord(a.partFile(a.Part))
	a.done = r.Done
	if err == nil {
		err = a.checkSameJob(r)
	}
	if err != nil {
		return Part{}, err
	}
	part := Part{Name: a.partDir(a.Part), Done: r.Done, Note: r.text}
	if a.isObsolete(r) {
		return Part{Name: part.Name}, a.replaceObsoletePart()
	}
	if r.Done && (a.Resume || a.Parts > 1) { // other processes may be joining this part
		return part, nil
	}
	if a.Repeatable || a.Resume && r.text != nil {
		for ; ; a.numSegments++ {
			segment, err := readRecord(slashpath.Join(a.Dir(a.numSegments), RecordName))
			if segment.text == nil {
				return part, err
			}
			part.Segments = append(part.Segments, segment.text)
		}
	}
	a.done = false
	err = a.clearPart(a.Part)
	if a.Parts == 1 {
		err = errors.Join(err, disk.RemoveAll(slashpath.Join(a.dir, joinedName)))
	}
	if err != nil {
		return Part{}, err
	}
	return Part{Name: part.Name}, a.Save(nil)
}

// isObsolete reports whether the rows of the part with the record r must be written again: see
// upload.Config.IsObsolete.
func (a *folderAttempt) isObsolete(r record) bool {
	return r.text != nil && a.IsObsolete != nil && a.IsObsolete(r.text)
}

// replaceObsoletePart removes the part's segments, and any links to them that an interrupted join has left. No join
// runs while a part is obsolete. The record is replaced last, so that the next attempt repeats this after a crash.
func (a *folderAttempt) replaceObsoletePart() error {
	if err := errors.Join(a.removeSegments(a.Part, 0), disk.RemoveAll(slashpath.Join(a.dir, joinedName))); err != nil {
		return err
	}
	a.done = false
	return a.Save(nil)
}

// checkSameJob returns an error if the existing progress of this or another part was written by a different job. r is
// this part's progress record.
func (a *folderAttempt) checkSameJob(r record) error {
	if a.Announced { // check again: the driver may have restarted the job while this attempt waited
		if err := a.checkPlan(); err != nil {
			return err
		}
	}
	if finished, _, err := a.checkFinished(); err != nil {
		return err
	} else if finished && r.text == nil { // the previous lock holder finished the output
		return Occupied(a.Out)
	}
	replaces := a.Parts == 1 && r.Parts == 1 && !a.Resume
	if r.text != nil && !replaces {
		if err := a.Agree(r.text); err != nil {
			return err
		}
	}
	if a.Compare == nil {
		return nil
	}
	numbers, err := listNumberedEntries(a.dir)
	for _, i := range numbers {
		other, err := readRecord(a.partFile(i))
		if fault.IsStorageFailure(err) { // completedParts reports corrupt records later
			return err
		}
		if i == a.Part || other.text == nil {
			continue
		}
		if err := a.Agree(other.text); err != nil {
			return err
		}
		if a.isObsolete(other) {
			continue
		}
		if enough, err := a.Compare(other.text); enough || err != nil {
			return err
		}
	}
	return err
}

func (a *folderAttempt) Dir(segment int) string { return a.segmentDir(a.Part, segment) }

func (a *folderAttempt) Add(segment int, table string, note json.RawMessage) error {
	a.numSegments = segment + 1
	return a.writeRecord(slashpath.Join(a.Dir(segment), RecordName), record{Table: table}, note)
}

func (a *folderAttempt) Save(note json.RawMessage) error {
	return a.writeRecord(a.partFile(a.Part), record{Parts: a.Parts}, a.Plan, note)
}

func (a *folderAttempt) Done(note json.RawMessage) error {
	if a.done { // the attempt that wrote the record may have stopped before it synced it
		return atomicdir.SyncDir(a.partDir(a.Part))
	}
	a.done = true
	return a.writeRecord(a.partFile(a.Part), record{Parts: a.Parts, Done: true, Segments: a.numSegments}, a.Plan, note)
}

func (a *folderAttempt) Truncate(segment int) error {
	a.numSegments = min(a.numSegments, segment)
	return a.removeSegments(a.Part, segment)
}

func (a *folderAttempt) completedParts() ([]Part, error) {
	parts := make([]Part, a.Parts)
	for i := range parts {
		r, err := readRecord(a.partFile(i))
		if r.text != nil && !a.Temporary {
			err = a.Agree(r.text)
		}
		if err != nil || !r.Done || a.isObsolete(r) {
			return nil, err
		}
		parts[i] = Part{Name: a.partDir(i), Done: true, Note: r.text, Segments: make([]json.RawMessage, r.Segments)}
	}
	a.joinInputs = make([][]joinInput, a.Parts)
	for i, part := range parts {
		for k := range part.Segments {
			r, err := readRecord(slashpath.Join(a.segmentDir(i, k), RecordName))
			if err != nil {
				return nil, err
			}
			if r.text == nil {
				return nil, fmt.Errorf("directory %s is missing the file %s; remove %s so that this part can be written again",
					a.segmentDir(i, k), RecordName, part.Name)
			}
			part.Segments[k] = r.text
			a.joinInputs[i] = append(a.joinInputs[i], joinInput{slashpath.Join(a.segmentDir(i, k), TableName), r.Table})
		}
	}
	return parts, nil
}

func (a *folderAttempt) Rewrite(part, segment int, write func(from, to string) error) error {
	from, to := a.joinInputs[part][segment].dir, slashpath.Join(a.segmentDir(part, segment), fittedName)
	if err := write(from, to); err != nil {
		// Continue only if another attempt has certainly written the table.
		if _, statErr := os.Lstat(to); statErr != nil || errors.Is(err, atomicdir.ErrNotSynced) {
			return err
		}
	}
	a.joinInputs[part][segment].dir = to
	_ = os.RemoveAll(from) // only to free disk space
	return nil
}

func (a *folderAttempt) join(receipt []byte) error {
	tables := map[string][]string{}
	for _, segments := range a.joinInputs {
		for _, segment := range segments {
			tables[segment.table] = append(tables[segment.table], segment.dir)
		}
	}
	joined := atomicdir.Dir{Name: slashpath.Join(a.dir, joinedName)}
	for table, dirs := range tables {
		if err := write.Join(slashpath.Join(joined.Name, table), dirs...); err != nil {
			return err
		}
	}
	if !a.Temporary {
		if err := atomicdir.WriteFile(slashpath.Join(joined.Name, a.Receipt), receipt, atomicdir.FileOptions{TempDir: a.dir}); err != nil {
			return err
		}
	}
	return joined.Rename(a.Out)
}

func (a *folderAttempt) Clean() error {
	if !mayExist(a.dir) {
		return nil
	}
	if err := atomicdir.SyncDir(slashpath.Dir(a.Out)); err != nil {
		return err
	}
	_ = disk.RemoveAll(a.dir) // an attempt that is still adding files removes them itself
	return nil
}

func (a *folderAttempt) close(err error, _ bool) {
	if a.temp != nil {
		_ = a.temp.End(err) // if this fails, the next job removes it
	}
}
