package results

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/resultdir"
)

// This file keeps two jobs apart where the directory's lock cannot: see atomicdir.Owner. A run can still stall between
// its check of the marker file and its append. The files are opened for appending, so the new owner then finds a file
// that is too long, and does not commit.
//
// A new run writes the marker and then reads the checkpoint, while a finishing run writes the checkpoint and then
// reads the marker. So at least one of them notices the other, and a finished job is never truncated.

// takeOwnership makes this run the owner of the directory, unless another job has committed results since
// loadCheckpoint.
func (d *directory) takeOwnership() error {
	if err := d.checkNoNewCommit(); err != nil { // don't stop a job that is making progress
		return err
	}
	return d.writeMarker()
}

// writeMarker records this run as the owner. It fails if the previous owner has committed results in the meantime.
func (d *directory) writeMarker() error {
	d.owner = atomicdir.NewOwner(d.path(resultdir.Marker), "has not finished writing the results in this directory")
	if err := d.owner.TakeOver(); err != nil {
		return err
	}
	return d.checkNoNewCommit()
}

func (d *directory) checkNoNewCommit() error {
	var current checkpoint
	if err := d.readJSON(resultdir.Checkpoint, &current); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if current.Cursor != d.committed.Cursor || !slices.Equal(current.Sizes, d.committed.Sizes) {
		return d.otherJobError("it has just updated " + resultdir.Checkpoint)
	}
	return nil
}

// checkOwner returns an error unless this run still owns the directory.
func (d *directory) checkOwner() error {
	err := d.owner.Check()
	if errors.Is(err, atomicdir.ErrMarkerReplaced) || errors.Is(err, atomicdir.ErrMarkerRemoved) {
		return d.otherJobError("the file " + resultdir.Marker + " was replaced or removed")
	}
	return err
}

// releaseOwnership removes the marker file, which tells readers that the job is finished.
func (d *directory) releaseOwnership() error {
	if err := d.checkOwner(); err != nil {
		return err
	}
	if err := disk.Remove(d.path(resultdir.Marker)); err != nil {
		return err
	}
	return atomicdir.SyncDir(d.name)
}

// checkNoForeignLines returns an error if another job has appended to one of the open files. That also detects a job
// of an earlier release, which ignores the marker. A shorter file is accepted, because its size may lag until a sync.
func (d *directory) checkNoForeignLines() error {
	for rank, file := range d.files {
		info, err := file.Stat()
		if err != nil {
			return err
		}
		if info.Size() > d.written.Sizes[rank] {
			return d.tooLongError(rank, info.Size())
		}
	}
	return nil
}

// checkExactSizes returns an error unless each result file has the size that this run expects. It looks the files up
// by name, because writes to a deleted file succeed.
func (d *directory) checkExactSizes() error {
	if err := d.checkOwner(); err != nil { // if another job has truncated a file, say so
		return err
	}
	for rank, want := range d.written.Sizes {
		size, err := checkNotTruncated(d.rankPath(rank), want)
		if err != nil {
			return err
		}
		if size > want {
			return d.tooLongError(rank, size)
		}
	}
	return nil
}

func (d *directory) tooLongError(rank int, size int64) error {
	return d.otherJobError(fmt.Sprintf("%s has %d bytes instead of %d", resultdir.RankFile(rank), size, d.written.Sizes[rank]))
}

func (d *directory) otherJobError(evidence string) error {
	return fmt.Errorf("directory %s is in use by another job (%s); wait until that job has ended, and then run this one again", d.name, evidence)
}
