package source

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// Folder reads local files by their position in a list. It does not keep any of them open.
type Folder struct {
	files []File
	dir   string // base directory for relative paths
}

// NewFolder returns a Folder for files, without copying the slice. Relative paths remain valid if the process later
// changes its working directory.
func NewFolder(files []File) *Folder {
	dir, _ := os.Getwd() // if this fails, no relative path could have been listed
	return &Folder{files, dir}
}

// Read fills content with the first bytes of the file with the given number. It fails if the file has changed since
// it was listed.
func (d *Folder) Read(number int, content []byte) error {
	if uint(number) >= uint(len(d.files)) || int64(len(content)) > d.files[number].Size {
		return fmt.Errorf("the cache is corrupt: its entry for file number %d (%d bytes) does not match any file in the dataset; "+
			"clear the cache with shardfeed cache --remove --all", number, len(content))
	}
	f := d.files[number]
	f.Name = slashpath.Resolve(d.dir, f.Name)
	err := retryOnReconnect(fault.IsTransient, func() error { return readStart(f, content) })
	if f.indexed != nil && errors.Is(err, remote.ErrChanged) { // accept the file if it still matches the checksum in the index
		if f, err = Revalidate(context.Background(), f); err == nil {
			err = readStart(f, content)
		}
	}
	if err != nil {
		return err
	}
	if err := CheckContent(content); err != nil {
		return fmt.Errorf("%s: %w", f.Name, err)
	}
	return nil
}
