package source

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// Folder reads local files by their position in a list. It does not keep any of them open.
type Folder struct {
	files []File
	dir   string // base directory for relative paths; ends in a separator
}

// NewFolder returns a Folder for files, without copying the slice. Relative paths remain valid if the process later
// changes its working directory.
func NewFolder(files []File) *Folder {
	dir, err := os.Getwd()
	if err != nil { // the working directory was removed, so all paths must be absolute
		return &Folder{files: files}
	}
	return &Folder{files, dir + string(filepath.Separator)}
}

// Read fills content with the first bytes of the file with the given number. It fails if the file has changed since
// it was listed.
func (d *Folder) Read(number int, content []byte) error {
	if uint(number) >= uint(len(d.files)) || int64(len(content)) > d.files[number].Size {
		return fmt.Errorf("the cache is corrupt: its entry for file number %d (%d bytes) does not match any file in the dataset; "+
			"clear the cache with shardfeed cache --remove --all", number, len(content))
	}
	f := d.files[number]
	if !filepath.IsAbs(f.Name) && !os.IsPathSeparator(f.Name[0]) {
		f.Name = d.dir + f.Name
	}
	err := retryOnReconnect(fault.IsTransient, func() error { return readStart(f, content) })
	if f.indexed != nil && errors.Is(err, remote.ErrChanged) { // accept the file if it still matches the checksum in the index
		if f, err = Revalidate(context.Background(), f); err == nil {
			err = readStart(f, content)
		}
	}
	if err == nil && CheckContent(content) != nil {
		return fmt.Errorf("%s: %w", f.Name, ErrLFSPointer)
	}
	return err
}
