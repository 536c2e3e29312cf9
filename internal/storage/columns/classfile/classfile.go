// Package classfile reads and writes the file that holds a table's class names if they don't fit in its shards' schemas.
//
// Each line of the file is a Hugging Face ClassLabel feature in JSON. A shard refers to a line by its SHA-256, so the
// files of several tables can be merged, and a damaged or unrelated file can't give wrong names.
package classfile

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// Name is the name of the file, which is next to the shards.
const Name = ".classes"

// MaxSize is the size limit of the file in bytes. It leaves room for escaping 64 MiB of names.
const MaxSize = 512 << 20

// Digest returns the SHA-256 of content in hexadecimal.
func Digest(content []byte) string { return fmt.Sprintf("%x", sha256.Sum256(content)) }

// Merge returns a file with the distinct lines of files, or nil if there are none.
func Merge(files ...[]byte) (merged []byte) {
	var lines [][]byte
	for _, file := range files {
		lines = slices.AppendSeq(lines, bytes.Lines(file))
	}
	slices.SortFunc(lines, bytes.Compare)
	for _, line := range slices.CompactFunc(lines, bytes.Equal) {
		merged = append(merged, line...)
	}
	return merged
}

// Read returns the content of the file in dir, or nil if there is none.
func Read(dir string) ([]byte, error) {
	content, err := disk.ReadFile(slashpath.Join(dir, Name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return content, err
}

// Write creates the file in dir, and syncs it to disk. It does nothing if content is empty.
func Write(dir string, content []byte) error {
	if len(content) == 0 {
		return nil
	}
	f, err := os.Create(slashpath.Join(dir, Name))
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	return errors.Join(err, disk.Sync(f), f.Close())
}
