package ipcfile

import (
	"errors"
	"fmt"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// A binary column can store references instead of bytes. Each row is then an int64[2] with the start and end offsets
// of the value in another file, called the original. The field metadata records the column's kind. If each value is a
// separate file in a folder, the start is the file's index, and the end is the start plus the file's size.

const (
	refsKey = "shardfeed.refs" // the field metadata key
	refSize = 16               // size of one reference in bytes
)

// markAsRefs marks c as a reference column, whose rows are byte ranges in another file. It does nothing unless kind
// is Image or Bytes and the column's stored type is int64[2].
func (c *Column) markAsRefs(kind Kind) {
	isBinary := kind == Image || kind == Bytes
	isInt64Pair := c.isFixedSizeListOf(batch.Int64) && c.levels[0].size == 2
	if isBinary && isInt64Pair {
		c.Field.Type, c.Field.Shape, c.Kind, c.hasRefs = batch.Uint8, []int{-1}, kind, true
	}
}

// HasRefs reports whether the column stores references to data in other files. See SetOriginal.
func (c Column) HasRefs() bool { return c.hasRefs }

// SetOriginal maps the source file that reference columns point into. Call it before Values.
func (s *File) SetOriginal(requests *inflight.Limiter, from source.File) error {
	if from.Name == "" {
		return s.WrapError(errors.New("this is a shardfeed cache file, which cannot be read on its own; " +
			"open the original dataset instead"))
	}
	s.originalInfo, s.ReferencedBytes = &from, from.Size
	if err := s.CheckOriginal(); err != nil {
		return err
	}
	return s.original.open(requests, from.Name, nil)
}

// SetFolder is like SetOriginal, but for columns that reference the files in a folder. size is the total size of
// those files in bytes.
func (s *File) SetFolder(folder *source.Folder, size int64) {
	s.folder, s.ReferencedBytes = folder, size
}

// Folder returns the folder passed to SetFolder, or nil.
func (s *File) Folder() *source.Folder { return s.folder }

// InFolder reports whether each row refers to a file in File.Folder. If so, v.Data is empty.
func (v *Values) InFolder() bool { return v.Conversion != nil && v.Conversion.inFolder }

// CheckOriginal returns an error if the file passed to SetOriginal, if any, has changed since it was decoded.
func (s *File) CheckOriginal() error {
	if s.originalInfo == nil {
		return nil
	}
	if err := source.CheckUnchanged(*s.originalInfo); err != nil {
		return fmt.Errorf("shards: cannot use the cached dataset because its source file has changed or is unreadable: %w", err)
	}
	return nil
}

// resolveRefs converts v from a column of byte ranges to a variable-length column that reads the referenced data from
// the source file or folder attached to s.
func (v *Values) resolveRefs(s *File) {
	original := s.original.Bytes()
	v.offsets, v.width, v.Data, v.items = v.Data, refSize, original, uint64(len(original))
	if v.Conversion != nil {
		v.Conversion = &Conversion{rowNulls: v.Conversion.valueNulls}
	}
	if s.folder != nil {
		v.ensureConversion().inFolder, v.items = true, math.MaxInt
	}
}
