package checkpoint

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/owned"
	"github.com/shardfeed/shardfeed/trainer"
)

// ErrCleanup is wrapped by errors of Save, SetMetric and Amend if the checkpoint is
// saved, but the file best was not updated or an old checkpoint not removed.
// The run can continue.
var ErrCleanup = errors.New("checkpoint cleanup failed")

// filesPerCheckpoint is the number of files in a checkpoint directory: model.safetensors and state.json. It matters
// because gcsfuse can only rename directories with a limited number of files.
const filesPerCheckpoint = 2

// Lock creates dir if needed, and locks it for this process. It checks that dir
// is writable, and that its file system can rename a directory, which many object
// storage mounts cannot. Save requires both, so call Lock to detect problems before
// training starts.
//
// Unlock or the end of the process releases the lock. If another process has
// it, the error names that process. If the file system doesn't support locks,
// the error is errors.ErrUnsupported, and Save works without a lock.
func Lock(dir string) error {
	err := lock(dir)
	if err == nil || errors.Is(err, errors.ErrUnsupported) {
		name := filepath.Join(dir, tempPrefix+Latest)
		os.Remove(name) // a killed process may have left this file behind
		if err := cmp.Or(os.WriteFile(name, nil, 0o666), os.Remove(name)); err != nil {
			return fmt.Errorf("checkpoint: %w", atomicdir.Unwritable(dir, err))
		}
		if err := atomicdir.CheckInside(dir, filesPerCheckpoint); err != nil {
			return fmt.Errorf("checkpoint: cannot save checkpoints: %w", err)
		}
		if _, err := own(dir); err != nil {
			return fmt.Errorf("checkpoint: %w", err)
		}
	}
	if err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	return nil
}

// Claim locks dir for one run. It is like Lock, but also fails if this process
// has claimed the directory already, by any path. The run calls release when it
// ends. That unlocks dir, unless the process had locked it before.
//
// If the error is errors.ErrUnsupported, the claim holds only within this
// process, and must be released too. After other errors, release is nil.
func Claim(dir string) (release func() error, err error) {
	if err := createDir(dir); err != nil {
		return nil, fmt.Errorf("checkpoint: %w", err)
	}
	unlock, err := atomicdir.Reserve(dir)
	if err != nil {
		return nil, fmt.Errorf("checkpoint: %w", err)
	}
	wasOwner, err := disown(dir) // a new run takes the directory over, even if this process has lost it
	if err != nil {
		return nil, errors.Join(fmt.Errorf("checkpoint: %w", err), unlock())
	}
	err = Lock(dir)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return nil, errors.Join(err, unlock())
	}
	return sync.OnceValue(func() (err error) {
		if !wasOwner {
			_, err = disown(dir)
		}
		return errors.Join(err, unlock())
	}), err
}

func lock(dir string) error {
	if err := createDir(dir); err != nil {
		return err
	}
	return atomicdir.Lock(dir)
}

func createDir(dir string) error {
	if err := disk.CheckOutput(dir); err != nil {
		return err
	}
	return explainUnwritable(dir, saver{}.mkdirAll(dir))
}

// explainUnwritable adds advice to err if it means that dir is not writable. It returns other errors unchanged.
func explainUnwritable(dir string, err error) error {
	if errors.Is(err, fs.ErrPermission) || fault.Is(err, syscall.EROFS) {
		return atomicdir.Unwritable(dir, err)
	}
	return err
}

// Unlock releases the lock of dir.
func Unlock(dir string) error {
	_, err := disown(dir)
	if err := errors.Join(err, atomicdir.Unlock(dir)); err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	return nil
}

// Save writes a checkpoint to dir, which it creates if needed, and updates the
// files latest and best. It replaces a checkpoint of the same step.
//
// Then Save removes old checkpoints. It keeps this one and the newest others,
// up to keep in total, and also the best one of each MetricName. If keep is 0,
// it removes none.
//
// Corrupt checkpoints do not count towards keep, and are never removed. Files that
// other programs have added to a checkpoint stay in its directory.
//
// If Save fails, it leaves no partial checkpoint, and Load finds the previous
// checkpoint or this one. Save fails if another run has taken dir over.
func Save(dir string, c Checkpoint, keep int) error {
	s, err := newSaver(dir)
	if err != nil {
		return fmt.Errorf("checkpoint: failed to save step %d: %w", c.Step, err)
	}
	return s.save(dir, c, keep)
}

// SetMetric adds a metric to a saved checkpoint. This lets a run save before it
// evaluates, so that nothing is lost if the evaluation fails. SetMetric also updates
// the file best and removes old checkpoints, as Save does.
func SetMetric(dir string, step int, metric float64, keep int) error {
	s, err := newSaver(dir)
	if err != nil {
		return fmt.Errorf("checkpoint: failed to save the metric for step %d: %w", step, err)
	}
	return s.setMetric(dir, step, metric, keep)
}

// Amend is like SetMetric, but replaces the Metric, MetricName and Notes of the
// saved checkpoint c.Step. Its tensors and state stay as they are.
func Amend(dir string, c Checkpoint, keep int) error {
	s, err := newSaver(dir)
	if err != nil {
		return fmt.Errorf("checkpoint: failed to save the metric for step %d: %w", c.Step, err)
	}
	return s.amend(dir, c.Step, keep, func(file *stateFile) {
		file.Metric = c.Metric
		file.MetricName = c.MetricName
		file.Notes = c.Notes
	})
}

// saver performs the file operations for Save, with a hook that lets tests inject faults.
type saver struct {
	hook  func(op, path string, f func() error) error // if not nil, wraps each file operation f
	owner *ownership                                  // if not nil, is checked before each change
}

// newSaver locks dir and takes it over, unless this process has done so already.
func newSaver(dir string) (saver, error) {
	if err := lock(dir); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return saver{}, err
	}
	owner, err := own(dir)
	if err != nil {
		return saver{}, err
	}
	return saver{owner: owner}, owner.beforeChange()
}

func (s saver) do(op, path string, f func() error) error {
	// A job can stall at any point of a save. Writing to an open file is harmless, since a successor creates its own.
	if changesNames := op != "write" && op != "sync"; changesNames && s.owner != nil {
		if err := s.owner.beforeChange(); err != nil {
			return err
		}
	}
	if s.hook != nil {
		return s.hook(op, path, f)
	}
	return f()
}

func (s saver) save(dir string, c Checkpoint, keep int) error {
	if c.Step < 0 || keep < 0 {
		return fmt.Errorf("checkpoint: the step (%d) and the number of checkpoints to keep (%d) "+
			"must not be negative", c.Step, keep)
	}
	state, err := marshalState(c)
	if err != nil {
		return fmt.Errorf("checkpoint: failed to encode the state for step %d: %w", c.Step, err)
	}
	if err := s.publish(dir, c.Step, c.Tensors, state); err != nil {
		return fmt.Errorf("checkpoint: failed to save step %d: %w", c.Step, explainUnwritable(dir, err))
	}
	if s.owner != nil {
		s.owner.steps.Store(c.Step, true)
	}
	return cleanupError(fmt.Sprintf("step %d", c.Step), s.prune(dir, keep, c.Step))
}

// cleanupError wraps err, the result of prune, in ErrCleanup if the run can continue. saved names what was saved.
func cleanupError(saved string, err error) error {
	if takenOver, ok := errors.AsType[*takenOverError](err); ok {
		return fmt.Errorf("checkpoint: %w", takenOver)
	}
	if err != nil {
		return fmt.Errorf("checkpoint: %s was saved, but old files may remain: %w: %w", saved, ErrCleanup, err)
	}
	return nil
}

func (s saver) setMetric(dir string, step int, metric float64, keep int) error {
	return s.amend(dir, step, keep, func(file *stateFile) { file.Metric = &metric })
}

// amend applies change to the state.json of the checkpoint for step, and then prunes old checkpoints.
func (s saver) amend(dir string, step, keep int, change func(*stateFile)) error {
	path := checkpointPath(dir, step)
	file, err := readState(filepath.Join(path, stateFileName), step)
	if err == nil {
		change(&file)
		err = explainUnwritable(dir, s.replaceState(dir, path, file))
	}
	if err != nil {
		return fmt.Errorf("checkpoint: failed to save the metric for step %d: %w", step, err)
	}
	return cleanupError(fmt.Sprintf("the metric for step %d", step), s.prune(dir, keep, step))
}

// replaceState atomically replaces the state.json of the checkpoint at path, using a temporary file in dir.
func (s saver) replaceState(dir, path string, file stateFile) error {
	text, err := file.marshal()
	if err != nil {
		return err
	}
	tempPath := filepath.Join(dir, tempPrefix+stateFileName)
	if err := s.writeFile(tempPath, func(w io.Writer) error { _, err := w.Write(text); return err }); err != nil {
		return errors.Join(err, s.removeLeftovers(dir))
	}
	if err := s.rename(tempPath, filepath.Join(path, stateFileName)); err != nil {
		return errors.Join(err, s.removeLeftovers(dir))
	}
	return s.syncDir(path)
}

// marshalState returns the contents of the state.json file for c.
func marshalState(c Checkpoint) ([]byte, error) {
	userState, err := json.Marshal(c.State)
	if err != nil {
		return nil, err
	}
	return stateFile{formatVersion, c.Step, c.Metric, userState, c.MetricName, c.Notes}.marshal()
}

func (file stateFile) marshal() ([]byte, error) {
	if m := file.Metric; m != nil && (math.IsNaN(*m) || math.IsInf(*m, 0)) {
		file.Metric = nil
	}
	text, err := json.MarshalIndent(file, "", "  ")
	return append(text, '\n'), err
}

// publish atomically writes a checkpoint to dir, and marks it as the latest. Load never sees a partial checkpoint,
// even if the process is killed midway.
func (s saver) publish(dir string, step int, tensors []trainer.Tensor, state []byte) (err error) {
	if err := s.mkdirAll(dir); err != nil {
		return err
	}
	name := stepName(step)
	path, tempPath := filepath.Join(dir, name), filepath.Join(dir, tempPrefix+name)
	if err := prepareDestination(dir, path); err != nil {
		return err
	}
	cleanupErr := s.removeLeftovers(dir) // this error is reported only if publish also fails
	defer func() {
		if _, isTakenOver := errors.AsType[*takenOverError](err); err != nil && !isTakenOver {
			err = errors.Join(err, cleanupErr, s.removeLeftovers(dir))
		}
	}()
	if err := s.writeCheckpointDir(tempPath, tensors, state); err != nil {
		return err
	}
	if _, err := os.Stat(path); err == nil {
		if err := s.renameDir(path, filepath.Join(dir, replacedPrefix+name)); err != nil {
			return err
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := s.renameDir(tempPath, path); err != nil {
		return err
	}
	if err := s.syncDir(dir); err != nil {
		return err
	}
	return s.writePointerFile(dir, Latest, step)
}

// prepareDestination verifies that Save may overwrite path and dir's "latest" file. It returns an error if either
// exists but was not written by Save. If path contains only a model file, the directory is renamed to preserve it.
func prepareDestination(dir, path string) error {
	if _, err := readPointerFile(filepath.Join(dir, Latest)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	errNotCheckpoint := fmt.Errorf("%s already exists and is not a checkpoint; move it or use a different directory", path)
	if info, err := os.Lstat(path); fault.IsStorageFailure(err) {
		return err
	} else if err == nil && !info.IsDir() {
		return errNotCheckpoint
	}
	entries, err := os.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || len(entries) == 0 {
		return err
	}
	if len(entries) == 1 && entries[0].Name() == modelFileName { // a corrupt checkpoint, or a model that the user put there
		return owned.MoveAside(path)
	}
	// Invalid JSON indicates a corrupt checkpoint, which may be replaced. Valid JSON without a format version was
	// written by another program.
	text, err := readFileLimited(filepath.Join(path, stateFileName), 1<<28)
	if fault.IsStorageFailure(err) {
		return err
	} else if err != nil {
		return errNotCheckpoint
	}
	if !json.Valid(text) {
		return nil
	}
	var file stateFile
	if json.Unmarshal(text, &file) != nil || file.Format < 1 {
		return errNotCheckpoint
	}
	return nil
}

// writeCheckpointDir creates dir, writes the model and state files into it, and syncs them to disk.
func (s saver) writeCheckpointDir(dir string, tensors []trainer.Tensor, state []byte) error {
	if err := s.do("mkdir", dir, func() error { return os.Mkdir(dir, 0o777) }); err != nil {
		return err
	}
	if err := s.writeFile(filepath.Join(dir, modelFileName), func(w io.Writer) error { return writeTensors(w, tensors) }); err != nil {
		return err
	}
	if err := s.writeFile(filepath.Join(dir, stateFileName), func(w io.Writer) error { _, err := w.Write(state); return err }); err != nil {
		return err
	}
	return s.syncDir(dir)
}

// writePointerFile atomically updates the named file in dir, "latest" or "best", to refer to the checkpoint for step.
func (s saver) writePointerFile(dir, file string, step int) error {
	tempPath := filepath.Join(dir, tempPrefix+file)
	if err := s.writeFile(tempPath, func(w io.Writer) error { _, err := fmt.Fprintln(w, stepName(step)); return err }); err != nil {
		return err
	}
	if err := s.rename(tempPath, filepath.Join(dir, file)); err != nil {
		return err
	}
	return s.syncDir(dir)
}

// markBest records step in dir's "best" file, or removes that file if step is noStep.
func (s saver) markBest(dir string, step int) error {
	path := filepath.Join(dir, Best)
	current, err := readPointerFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && step == noStep:
		return nil
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err // the file is unreadable or was not written by Save
	case step == noStep:
		return cmp.Or(s.do("remove", path, func() error { return disk.Remove(path) }), s.syncDir(dir))
	case current == step:
		return nil
	}
	return s.writePointerFile(dir, Best, step)
}

// mkdirAll creates dir and its parents, and syncs them to disk.
func (s saver) mkdirAll(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return s.do("mkdir", dir, func() error { return atomicdir.MkdirAll(dir) })
}

// removeLeftovers removes the temporary files and directories that Save left in dir. If Save was interrupted while
// replacing a checkpoint, and the new version is missing, it restores the old version.
func (s saver) removeLeftovers(dir string) error {
	entries, err := os.ReadDir(dir)
	errs := []error{err}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if name, ok := strings.CutPrefix(e.Name(), replacedPrefix); ok && isStepName(name) {
			originalPath := filepath.Join(dir, name)
			if _, err := os.Stat(originalPath); errors.Is(err, fs.ErrNotExist) {
				errs = append(errs, s.renameDir(path, originalPath))
				continue
			} else if err != nil { // path may be the only copy
				errs = append(errs, err)
				continue
			}
		} else if !isTempName(e.Name()) {
			continue // not created by Save
		}
		errs = append(errs, s.do("remove", path, func() error { return discard(path) }))
	}
	return errors.Join(errs...)
}

// isTempName reports whether name is one that Save uses for a temporary file or directory.
func isTempName(name string) bool {
	target, ok := strings.CutPrefix(name, tempPrefix)
	if !ok {
		return false
	}
	switch target {
	case Latest, Best, stateFileName:
		return true
	}
	return isStepName(target)
}

var checkpointLayout = owned.Match(regexp.QuoteMeta(modelFileName) + "|" + regexp.QuoteMeta(stateFileName))

// discard removes a temporary file, or a checkpoint directory that was renamed for deletion. Any files that other
// programs added to the checkpoint are moved back to their original paths.
func discard(path string) error {
	if info, err := os.Lstat(path); err != nil {
		return err
	} else if !info.IsDir() {
		return disk.Remove(path)
	}
	c := checkpointLayout.List(path)
	if c.Err != nil {
		return c.Err
	}
	if err := disk.RetryWhileInUse(c.Remove); err != nil || !c.Foreign {
		return err
	}
	dir, name := filepath.Split(path)
	if step, ok := parseStepName(strings.TrimPrefix(strings.TrimPrefix(name, tempPrefix), replacedPrefix)); ok {
		originalPath := checkpointPath(dir, step)
		if _, err := os.Stat(originalPath); fault.IsStorageFailure(err) {
			return err
		} else if err != nil {
			originalPath = filepath.Join(dir, stepName(step))
		}
		entries, err := os.ReadDir(path)
		err = errors.Join(err, os.MkdirAll(originalPath, 0o777))
		for _, e := range entries {
			if _, statErr := os.Lstat(filepath.Join(originalPath, e.Name())); fault.IsStorageFailure(statErr) {
				return statErr
			} else if statErr != nil {
				err = errors.Join(err, disk.Rename(filepath.Join(path, e.Name()), filepath.Join(originalPath, e.Name())))
			}
		}
		if err != nil {
			return err
		}
	}
	return checkpointLayout.Vacate(path)
}

// prune updates the "best" file and removes old checkpoints as described for Save, always keeping savedStep. It
// renames each checkpoint before deleting it, so that readers never see a partial checkpoint.
func (s saver) prune(dir string, keep, savedStep int) error {
	all, listErr := listValid(dir)
	best, err := s.updateBest(dir, all, listErr)
	if err != nil {
		return err
	}
	if keep > 0 {
		others := slices.DeleteFunc(slices.Clone(all), func(c stateFile) bool { return c.Step == savedStep || !s.mayRemove(c.Step) })
		for _, c := range others[:max(0, len(others)-(keep-1))] {
			if c.Step == best || c.Step == bestStepByMetric(all, c.MetricName) {
				continue
			}
			name := stepName(c.Step)
			if err := s.renameDir(filepath.Join(dir, name), filepath.Join(dir, tempPrefix+name)); err != nil {
				return err
			}
		}
	}
	return errors.Join(listErr, s.removeLeftovers(dir))
}

// mayRemove reports whether this run has saved the checkpoint for step, or has found it at its start.
func (s saver) mayRemove(step int) bool {
	if s.owner == nil {
		return true
	}
	_, ok := s.owner.steps.Load(step)
	return ok
}

// updateBest updates dir's "best" file from the results of listValid, and returns the step that it then names. A
// forbidden checkpoint may be the best one, so the file stays as it is if there is one.
func (s saver) updateBest(dir string, all []stateFile, listErr error) (int, error) {
	if listErr == nil {
		return bestStep(all), s.markBest(dir, bestStep(all))
	}
	if _, ok := errors.AsType[*forbiddenError](listErr); !ok {
		return noStep, listErr
	}
	best, err := readPointerFile(filepath.Join(dir, Best))
	if errors.Is(err, fs.ErrNotExist) {
		return noStep, nil
	}
	return best, err
}

// writeFile creates the file at path, calls writeContent to fill it, and syncs it to disk.
func (s saver) writeFile(path string, writeContent func(w io.Writer) error) error {
	var f *os.File
	err := s.do("create", path, func() (err error) { f, err = os.Create(path); return err })
	if err != nil {
		return err
	}
	err = writeContent(hookedWriter{s, f})
	if err == nil {
		err = s.do("sync", path, func() error { return disk.Sync(f) })
	}
	return cmp.Or(err, f.Close())
}

// hookedWriter is an io.Writer that routes each write to a file through the saver's fault injection hook.
type hookedWriter struct {
	saver
	f *os.File
}

func (w hookedWriter) Write(p []byte) (n int, err error) {
	err = w.do("write", w.f.Name(), func() (err error) { n, err = w.f.Write(p); return err })
	return n, err
}

func (s saver) rename(from, to string) error {
	return s.do("rename", to, func() error { return disk.Rename(from, to) })
}

func (s saver) renameDir(from, to string) error {
	return s.do("rename", to, func() error { return atomicdir.RenameInside(from, to) })
}

func (s saver) syncDir(dir string) error {
	return s.do("sync", dir, func() error { return atomicdir.SyncDir(dir) })
}
