package results

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/resultdir"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/sampler"
)

var tempFilePattern = lazy.Regexp(`^` + atomicdir.TempFile + `$`)

// checkpoint describes the output after a step that all ranks have finished.
type checkpoint struct {
	Cursor sampler.Cursor `json:"cursor"`
	// Sizes contains the length of each rank's file after that step. It also covers the ranks of earlier runs.
	Sizes []int64 `json:"sizes"`
}

func (c checkpoint) hasSteps() bool { return c.Cursor != sampler.Cursor{} }

// directory is the locked output directory of a job.
type directory struct {
	name        string
	unlock      func() error
	owner       atomicdir.Owner
	files       []*os.File // the open file of each rank of this run
	buffer      stepBuffer // the steps that are not appended yet
	written     checkpoint // the state after the last step that was appended completely
	committed   checkpoint // the contents of the file resultdir.Checkpoint
	committedAt time.Time
	// commitFailed prevents a second attempt, because fsync may then succeed although the data is lost.
	commitFailed bool
}

// lockDirectory creates and locks a directory, and loads its checkpoint. The caller must call close.
func lockDirectory(name string, warn func(string)) (*directory, error) {
	if err := disk.CheckOutput(name); err != nil {
		return nil, err
	}
	if err := atomicdir.MkdirAll(name); err != nil {
		return nil, atomicdir.Unwritable(name, err)
	}
	unlock, err := atomicdir.Reserve(name)
	if err != nil {
		return nil, err
	}
	d := &directory{name: name, unlock: unlock}
	warnAboutMount(name, warn)
	if err := atomicdir.Lock(name); errors.Is(err, errors.ErrUnsupported) {
		warn(fmt.Sprintf("results: %v; make sure that only one job at a time uses this directory", err))
	} else if err != nil {
		return nil, errors.Join(d.explainFullDisk(err), unlock())
	}
	if err := d.loadCheckpoint(); err != nil {
		return nil, errors.Join(err, unlock())
	}
	return d, nil
}

// loadCheckpoint reads the checkpoint file, if there is one, and verifies that the result files in the directory are
// consistent with it.
func (d *directory) loadCheckpoint() error {
	if err := d.readJSON(resultdir.Checkpoint, &d.committed); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for rank, size := range d.committed.Sizes {
		lacksCursor := size > 0 && !d.committed.hasSteps()
		if lacksCursor || size < 0 {
			return d.corruptFile(resultdir.Checkpoint, errors.New("it has no cursor, or a negative size"))
		}
		if _, err := checkNotTruncated(d.rankPath(rank), size); err != nil {
			return err
		}
	}
	return d.checkForConflicts()
}

// checkNotTruncated returns the size of the file at path, or an error if it is less than committedSize. A missing
// file counts as empty.
func checkNotTruncated(path string, committedSize int64) (size int64, err error) {
	if info, err := os.Stat(path); err == nil {
		size = info.Size()
	} else if !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	if size < committedSize {
		if size, err = uncachedSize(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
	}
	if size < committedSize {
		return 0, fmt.Errorf("%s is missing or truncated: it has %d bytes, but %s expects %d; "+
			"restore the file, or use an empty output directory", path, size, resultdir.Checkpoint, committedSize)
	}
	return size, nil
}

// uncachedSize returns the size of the file at path. A network file system may answer os.Stat from its cache, but asks
// the server when a file is opened.
func uncachedSize(path string) (int64, error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	return file.Seek(0, io.SeekEnd)
}

// checkForConflicts returns an error if the job could overwrite a file that it did not write.
func (d *directory) checkForConflicts() error {
	entries, err := os.ReadDir(d.name)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if d.isConflictingFile(entry.Name()) {
			return fmt.Errorf("file %s exists, but does not belong to a job that can be resumed; use an empty output directory", d.path(entry.Name()))
		}
	}
	return nil
}

// removeTempFiles removes the temporary files that interrupted commits have left behind. It ignores errors, because
// such a file does no harm.
func (d *directory) removeTempFiles() {
	entries, _ := os.ReadDir(d.name)
	for _, entry := range entries {
		if tempFilePattern().MatchString(entry.Name()) {
			_ = os.Remove(d.path(entry.Name()))
		}
	}
}

// isConflictingFile reports whether an existing file has a name that the job would use for its output, but is not
// recorded in the job's checkpoint.
func (d *directory) isConflictingFile(name string) bool {
	if name == resultdir.Checkpoint || name == resultdir.Input {
		return len(d.committed.Sizes) == 0
	}
	digits, isRankFile := resultdir.CutRank(name)
	if !isRankFile {
		return false
	}
	rank, err := strconv.Atoi(digits)
	return err != nil || rank >= len(d.committed.Sizes)
}

// openForAppend prepares the directory for writing results. It takes ownership of the directory, discards
// uncommitted output from earlier runs, saves the input's fingerprint, and opens one result file per rank.
func (d *directory) openForAppend(ranks int, in *inputFingerprint) (err error) {
	defer func() { err = d.explainFullDisk(err) }()
	if err := d.takeOwnership(); err != nil {
		return err
	}
	d.written = d.committed
	if err := d.truncateFiles(); err != nil {
		return err
	}
	// The checkpoint must list a file before the file exists, or the next run would take it for someone else's.
	for len(d.written.Sizes) < ranks {
		d.written.Sizes = append(d.written.Sizes, 0)
	}
	if err := d.saveCheckpoint(); err != nil {
		return err
	}
	if err := d.writeJSON(resultdir.Input, in); err != nil {
		return err
	}
	for rank := range ranks {
		file, err := os.OpenFile(d.rankPath(rank), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o666)
		if err != nil {
			return err
		}
		d.files = append(d.files, file)
	}
	return atomicdir.SyncDir(d.name)
}

// truncateFiles truncates each rank's result file to its size after the last completely written step.
func (d *directory) truncateFiles() error {
	for rank, size := range d.written.Sizes {
		if err := d.checkOwner(); err != nil {
			return err
		}
		if err := os.Truncate(d.rankPath(rank), size); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// appendLines appends the results of whole steps to each rank's file, rolling back all files if a write fails. cursor
// is the pipeline's position after the last of those steps.
func (d *directory) appendLines(linesByRank [][]byte, cursor sampler.Cursor) error {
	if err := d.checkNoForeignLines(); err != nil {
		return err
	}
	if err := d.checkOwner(); err != nil {
		return err
	}
	sizes := slices.Clone(d.written.Sizes)
	for rank, lines := range linesByRank {
		if _, err := d.files[rank].Write(lines); err != nil {
			return errors.Join(d.explainFullDisk(err), d.truncateFiles())
		}
		sizes[rank] += int64(len(lines))
	}
	d.written = checkpoint{Cursor: cursor, Sizes: sizes}
	return nil
}

// commit makes all steps so far durable. If the buffered steps cannot be appended, it still commits the earlier ones.
func (d *directory) commit() error {
	flushErr := d.flush()
	return cmp.Or(flushErr, d.commitAppended())
}

// commitAppended syncs the result files to disk, and then updates the checkpoint file to include the new results.
func (d *directory) commitAppended() (err error) {
	if d.commitFailed || d.written.Cursor == d.committed.Cursor {
		return nil
	}
	defer func() { d.commitFailed = err != nil }()
	for _, file := range d.files {
		if err := disk.Sync(file); err != nil {
			return d.explainFullDisk(err)
		}
	}
	if err := d.checkExactSizes(); err != nil {
		return err
	}
	return d.explainFullDisk(d.saveCheckpoint())
}

// finish commits the last results, and marks the job as finished.
func (d *directory) finish() error {
	if err := d.commit(); err != nil {
		return err
	}
	if err := d.closeFiles(); err != nil { // some mounts store a file only now
		return err
	}
	if err := d.checkExactSizes(); err != nil { // the last commit may have been a while ago
		return err
	}
	d.removeTempFiles()
	return d.releaseOwnership()
}

func (d *directory) saveCheckpoint() error {
	if err := d.checkOwner(); err != nil {
		return err
	}
	if err := d.writeJSON(resultdir.Checkpoint, d.written); err != nil {
		return err
	}
	d.committed, d.committedAt = d.written, time.Now()
	return nil
}

func (d *directory) closeFiles() (err error) {
	for _, file := range d.files {
		err = errors.Join(err, file.Close())
	}
	d.files = nil
	return err
}

// close closes the files and unlocks the directory. Calling it again has no effect.
func (d *directory) close() error { return errors.Join(d.closeFiles(), d.unlock()) }

func (d *directory) path(name string) string { return slashpath.Join(d.name, name) }

func (d *directory) rankPath(rank int) string { return d.path(resultdir.RankFile(rank)) }

func (d *directory) readJSON(name string, value any) error {
	text, err := os.ReadFile(d.path(name))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, value); err != nil {
		return d.corruptFile(name, err)
	}
	return nil
}

// writeJSON atomically replaces the named file in d with the JSON encoding of value.
func (d *directory) writeJSON(name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return atomicdir.WriteFile(d.path(name), append(text, '\n'), atomicdir.FileOptions{})
}

func (d *directory) corruptFile(name string, cause error) error {
	return fmt.Errorf("%s is corrupt: %w; restore the file, or use an empty output directory", d.path(name), cause)
}

// explainFullDisk adds advice to err if the disk or the user's quota is full. It returns other errors unchanged.
func (d *directory) explainFullDisk(err error) error {
	if fault.Is(err, syscall.ENOSPC) || fault.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("%w; the committed results in %s are intact, so free some space and run the job again", err, d.name)
	}
	return err
}
