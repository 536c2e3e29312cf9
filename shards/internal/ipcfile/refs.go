package ipcfile

import (
	"errors"
	"fmt"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// A column of bytes can have references instead of bytes. Then a row is int64[2]: where it
// begins and ends in another file, the original. Metadata has the kind of the column.
// If the rows are the files of a folder, a row begins at the number of its file, and has its length.

const (
	refsKey = "shardfeed.refs" // in the metadata of fields
	refSize = 16               // of a reference, in bytes
)

// setRefs says that the column has references to values of a kind.
func (c *Column) setRefs(kind Kind) {
	if (kind == Image || kind == Bytes) && len(c.levels) == 2 && c.levels[0].kind == fixedSizeList && c.levels[0].size == 2 && c.Field.Type == batch.Int64 {
		c.Field.Type, c.Field.Shape, c.Kind, c.refs = batch.Uint8, []int{-1}, kind, true
	}
}

// Refs reports whether the column has references: see SetOriginal.
func (c Column) Refs() bool { return c.refs }

// SetOriginal maps the file that references refer to. Call it before Values.
func (s *File) SetOriginal(requests *inflight.Limiter, from source.File) error {
	if from.Name == "" {
		return s.Err(errors.New("this is a shardfeed cache file, which cannot be read on its own; " +
			"open the original dataset instead"))
	}
	s.from, s.Referred = &from, from.Size
	if err := s.CheckOriginal(); err != nil {
		return err
	}
	return s.original.open(requests, from.Name, nil)
}

// SetFolder is SetOriginal for references to the files of a folder, which have size bytes.
func (s *File) SetFolder(folder *source.Folder, size int64) { s.folder, s.Referred = folder, size }

// Folder returns the folder of SetFolder.
func (s *File) Folder() *source.Folder { return s.folder }

// InFolder reports whether the rows are files of File.Folder. Then there is no Data.
func (v *Values) InFolder() bool { return v.Converted != nil && v.Converted.inFolder }

// CheckOriginal fails if there is an original and it has changed since it was decoded.
func (s *File) CheckOriginal() error {
	if s.from == nil {
		return nil
	}
	if err := source.Check(*s.from); err != nil {
		return fmt.Errorf("shards: cannot use the cached dataset because its source file has changed or is unreadable: %w", err)
	}
	return nil
}

// refer makes v, which has references, the values in the original or the folder of s.
func (v *Values) refer(s *File) {
	original := s.original.Bytes()
	v.offsets, v.width, v.Data, v.items = v.Data, refSize, original, uint64(len(original))
	if v.Converted != nil {
		v.Converted = &Converted{absent: v.Converted.nulls}
	}
	if s.folder != nil {
		v.convert().inFolder, v.items = true, math.MaxInt
	}
}
