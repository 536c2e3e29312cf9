package source

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// Folder reads listed files of this machine by their numbers. It keeps none of them open.
type Folder struct {
	files []File
	dir   string // the base of relative names, with a separator at the end
}

// NewFolder returns a Folder, which keeps the slice. The process may change its working
// directory afterwards.
func NewFolder(files []File) *Folder {
	dir, err := os.Getwd()
	if err != nil { // it was removed, so all names are absolute
		return &Folder{files: files}
	}
	return &Folder{files, dir + string(filepath.Separator)}
}

// Read fills content from the start of a file. It fails if the file isn't what List saw.
func (d *Folder) Read(number int, content []byte) error {
	if uint(number) >= uint(len(d.files)) || int64(len(content)) > d.files[number].Size {
		return fmt.Errorf("the cache is corrupt: its entry for file number %d (%d bytes) does not match any file in the dataset; "+
			"clear the cache with shardfeed cache --remove --all", number, len(content))
	}
	f := d.files[number]
	if !filepath.IsAbs(f.Name) && !os.IsPathSeparator(f.Name[0]) {
		f.Name = d.dir + f.Name
	}
	err := acrossReconnect(func() error { return readStart(f, content) })
	if f.indexed != nil && errors.Is(err, remote.ErrChanged) { // the checksum in its index decides
		if f, err = Current(context.Background(), f); err == nil {
			err = readStart(f, content)
		}
	}
	if err == nil && CheckContent(content) != nil {
		return fmt.Errorf("%s: %w", f.Name, ErrPointer)
	}
	return err
}
