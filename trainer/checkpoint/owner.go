package checkpoint

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// ownerFileName is the marker file of an atomicdir.Owner. It stays when a run ends, because an earlier run may still
// be stalled.
const ownerFileName = ".owner"

// ownership is this process's right to change a checkpoint directory. It begins and ends with the directory's lock,
// and also works if other machines cannot see that lock.
type ownership struct {
	atomicdir.Owner
	dir            string
	previousMarker []byte // the marker file before the takeover; nil if there was none
	// steps contains the steps that the run has saved or found at its start. The run removes no others, in case a
	// network file system shows a successor's checkpoints before its marker file.
	steps    sync.Map
	hasSaved atomic.Bool
}

// ownerships maps the result of resolveDir to the *ownership of that directory.
var ownerships sync.Map

// resolveDir returns the absolute path of dir without symbolic links.
func resolveDir(dir string) (string, error) {
	resolved, err := filepath.EvalSymlinks(dir)
	if fault.IsStorageFailure(err) {
		return "", err
	} else if err != nil { // the directory was removed
		resolved = dir
	}
	return filepath.Abs(resolved)
}

// own returns this process's ownership of dir. If there is none, it takes the directory over.
func own(dir string) (o *ownership, err error) {
	if dir, err = resolveDir(dir); err != nil {
		return nil, err
	}
	if o, ok := ownerships.Load(dir); ok {
		return o.(*ownership), nil
	}
	marker := filepath.Join(dir, ownerFileName)
	o = &ownership{Owner: atomicdir.NewOwner(marker, "was the last to take over this directory"), dir: dir}
	o.previousMarker, err = disk.ReadFile(marker)
	if isAbsentOrPrivate := errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission); err != nil && !isAbsentOrPrivate {
		return nil, err
	}
	if err := o.TakeOver(); err != nil {
		return nil, explainUnwritable(dir, err)
	}
	steps, err := listSteps(dir)
	if err != nil {
		return nil, errors.Join(err, o.handBack())
	}
	for _, step := range steps {
		o.steps.Store(step, true)
	}
	ownerships.Store(dir, o)
	return o, nil
}

// disown ends this process's ownership of dir, if it has one.
func disown(dir string) (wasOwner bool, err error) {
	if dir, err = resolveDir(dir); err != nil {
		return false, err
	}
	if o, ok := ownerships.LoadAndDelete(dir); ok {
		return true, o.(*ownership).handBack()
	}
	return false, nil
}

// handBack restores the previous owner if this run has saved nothing. So a job that was started by mistake, and has
// failed at once, does not stop the job that is running.
func (o *ownership) handBack() error {
	if o.hasSaved.Load() {
		return nil
	}
	switch err := o.Check(); {
	case errors.Is(err, atomicdir.ErrMarkerReplaced), errors.Is(err, atomicdir.ErrMarkerRemoved):
		return nil
	case err != nil:
		return err
	}
	marker := filepath.Join(o.dir, ownerFileName)
	if o.previousMarker == nil {
		return disk.Remove(marker)
	}
	return atomicdir.WriteFile(marker, o.previousMarker, atomicdir.FileOptions{})
}

// beforeChange returns an error if another run has taken the directory over.
func (o *ownership) beforeChange() error {
	err := o.Check()
	if errors.Is(err, atomicdir.ErrMarkerRemoved) { // the user has emptied the directory, and no other run has taken it
		err = o.TakeOver()
	}
	if errors.Is(err, atomicdir.ErrMarkerReplaced) {
		return &takenOverError{o.dir}
	}
	if err == nil {
		o.hasSaved.Store(true)
	}
	return err
}

// A takenOverError reports that a run which started later now owns dir.
type takenOverError struct{ dir string }

func (e *takenOverError) Error() string {
	return fmt.Sprintf("another run has taken over directory %s, and this run must not overwrite its checkpoints; "+
		"to continue, resume from the latest checkpoint after that run has ended, or use a separate directory for each run", e.dir)
}
