package ipcfile

import (
	"bytes"
	"context"
	"slices"
	"strconv"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Raw describes a non-Arrow file, such as a token file, that stores a single column in the same memory layout as a
// batch.
type Raw struct {
	File   source.File
	Field  batch.Field // must have a fixed shape
	Offset int         // byte offset of the first row
	Rows   int
}

// OpenRaw is like Open, but opens the file described by raw. The result behaves like an Arrow file with one record
// batch.
func OpenRaw(ctx context.Context, raw Raw, space *mmap.Space) (*File, error) {
	var empty bytes.Buffer
	if err := Encode(&empty, raw.File.Name, []batch.Field{raw.Field}, Options{}, nil); err != nil {
		return nil, err
	}
	s, err := mapByName(ctx, raw.File.Name, space)
	if err != nil {
		return nil, err
	}
	return s.finishOpen(func() error {
		if mapped := s.Version(); mapped.Size != raw.File.Size || strconv.FormatInt(mapped.Modified, 10) != raw.File.Tag {
			return s.rewrittenError()
		}
		s.Data = empty.Bytes()
		if err := s.parseFile(); err != nil {
			return err
		}
		s.Data = s.file.Bytes()
		s.raw = &raw
		s.batches = make([]batchLocation, 1)
		end, err := s.readTrailer(ctx)
		s.trailer = string(end)
		return err
	})
}

// readTrailer returns a copy of the last bytes of the file, which Intact later uses to detect truncation. For a file
// on a remote mount, the result is cached.
func (s *File) readTrailer(ctx context.Context) ([]byte, error) {
	read := func() ([]byte, error) {
		end := s.Data[max(0, len(s.Data)-32):]
		err := s.newPageLoader(ctx)(end)
		return slices.Clone(end), err
	}
	if !s.file.Mount.Remote {
		return read()
	}
	return source.CachedMetadata(ctx, "end", s.Name, s.file.Mount, s.Version(), read)
}
