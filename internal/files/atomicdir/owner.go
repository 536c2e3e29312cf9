package atomicdir

import (
	"crypto/rand"
	"errors"
	"io/fs"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// The errors of [Owner.Check].
var (
	ErrMarkerReplaced = errors.New("another run has replaced the marker file")
	ErrMarkerRemoved  = errors.New("the marker file was removed")
)

// Owner identifies the run that may change a directory. It keeps two jobs apart where [Lock] cannot, because locks are
// local to each machine, as with sshfs, or NFS with nolock.
//
// The run that last wrote the directory's marker file owns the directory. So a new run can always take over, even from
// a run that was killed, or in a copy of the directory. Every run calls Check before each change, and stops if it is no
// longer the owner.
type Owner struct{ marker, text string }

// NewOwner returns an Owner with a random ID, and changes no file. marker is the path of the marker file. status ends
// the sentence in that file, which begins with "Run" and the ID.
func NewOwner(marker, status string) Owner {
	// All runs write the same number of bytes, because a network file system may cache a file's length.
	return Owner{marker, "Run " + rand.Text() + " " + status + ".\n"}
}

// TakeOver writes the marker file, which makes o the owner.
func (o Owner) TakeOver() error { return WriteFile(o.marker, []byte(o.text), FileOptions{}) }

// Check returns nil if o is the owner. Otherwise it returns ErrMarkerReplaced, ErrMarkerRemoved, or the error of
// reading the marker file.
func (o Owner) Check() error {
	text, err := disk.ReadFile(o.marker)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return ErrMarkerRemoved
	case err == nil && string(text) != o.text:
		return ErrMarkerReplaced
	}
	return err
}
