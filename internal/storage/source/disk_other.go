//go:build !unix

package source

import (
	"context"
	"os"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// statRegular returns the size, the version tag (modification time) and the ctime of the named entry in dir. The tag
// is empty if the entry is not a regular file, or is inaccessible.
func statRegular(dir *os.File, name string) (size int64, tag string, changeTime int64) {
	info, err := os.Stat(slashpath.Join(dir.Name(), name))
	if err != nil || !disk.IsFile(info) {
		return 0, "", 0
	}
	f := fileFromInfo(name, info)
	return f.Size, f.Tag, f.changeTime
}

// readStart fills content with the first bytes of f. It fails if f has changed since it was listed.
func readStart(f File, content []byte) error {
	r, err := diskBackend{}.open(context.Background(), f)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = r.ReadAt(content, 0)
	return err
}
