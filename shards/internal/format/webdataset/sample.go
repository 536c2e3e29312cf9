package webdataset

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/array"
	"github.com/shardfeed/shardfeed/shards/internal/format/json"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// sampleBuilder builds one row from the files of a WebDataset sample.
type sample struct {
	rows    *format.Rows
	objects *json.Objects
	content bytes.Buffer
	*tarColumns
	has  map[string]bool // the columns seen so far in the current sample
	held []tarMember     // files that may substitute for a missing one with another extension, such as .png for .jpg
	refs map[string]bool // for each column, whether it stores references into the archive; nil if references are disabled
}

// minRefSize is one page. If the first file of a column is at least this large, all files of the column are
// referenced in the archive instead of copied. Smaller files are faster to read when they are stored together. Tests
// override this value.
var largeFile = int64(4 << 10)

// decodedExt matches the extensions of the files that setColumn decodes instead of storing their raw bytes.
var parsed = lazy.Regexp(`^\.(cls2?|class|index|inx|id|count|txt|text|transcript|json|jsn|npy|gz)$`)

// shouldReference reports whether a file with the given extension and size should be stored as a reference into the
// archive instead of being copied. The size of a column's first file decides for the whole column.
func (s *sample) stays(column, kind string, size int64) bool {
	if s.refs == nil || size > format.MaxBlockBytes || parsed().MatchString(kind) {
		return false
	}
	if _, ok := s.refs[column]; !ok {
		s.refs[column] = size >= largeFile
	}
	return s.refs[column]
}

// addFile adds m to the current sample. If m might substitute for a file with another extension, such as .png for
// .jpg, it is buffered until the sample is complete.
func (s *sample) add(m tarMember) error {
	s.has[m.column] = true
	if usual := s.usual[roleOf(m.column)]; usual == "" || s.has[usual] {
		return s.set(m)
	}
	content, err := format.ReadMost(m.content, nil, int(min(m.size, format.MaxBlockBytes+1)))
	m.content = bytes.NewReader(content)
	s.held = append(s.held, m)
	return truncated(err)
}

// finish stores the files that addFile has buffered, and completes the row. A buffered file goes into the dataset's
// primary column for its media type if the sample has no file for that column.
func (s *sample) end(ctx context.Context) error {
	for _, m := range s.held {
		if usual := s.usual[roleOf(m.column)]; !s.has[usual] {
			format.Warn(ctx, fmt.Sprintf("for samples without a .%s file, the .%s file is read into column %[1]q instead",
				usual, m.column))
			m.column, s.has[usual] = usual, true
		}
		if err := s.set(m); err != nil {
			return s.rows.Err(fmt.Errorf("%s: %w", m.name, err))
		}
	}
	return s.rows.End()
}

// setColumn decodes the file m according to its last extension, and stores the value in the current row.
func (s *sample) set(m tarMember) error {
	column, file := m.column, m.content
	kind := path.Ext("." + column)
	if s.stays(column, kind, m.size) {
		ref := format.Ref{Kind: ipcfile.Bytes, Begin: m.begin, End: m.begin + m.size}
		if format.IsCommonImage(kind) || s.images[column] {
			ref.Kind = ipcfile.Image
		}
		return s.rows.Set(column, ref)
	}
	if kind == ".gz" {
		in, err := gzip.NewReader(file)
		if err != nil {
			return err
		}
		kind, file = path.Ext("."+strings.TrimSuffix(column, kind)), in
	}
	s.content.Reset()
	s.content.Grow(int(min(m.size, format.BlockBytes)) + bytes.MinRead)
	if _, err := s.content.ReadFrom(io.LimitReader(file, format.MaxBlockBytes+1)); err != nil { // Rows.Set rejects larger values
		return truncated(err)
	}
	content := s.content.Bytes()
	if s.texts[column] {
		kind = ".txt"
	}
	switch {
	case s.raw[column]:
	case integerFile().MatchString(kind):
		i, err := strconv.ParseInt(string(bytes.TrimSpace(content)), 10, 64)
		if err != nil {
			return fmt.Errorf("cannot parse %.20q as a 64-bit integer", content)
		}
		return s.rows.Set(column, i)
	case kind == ".txt" || kind == ".text" || kind == ".transcript":
		if !utf8.Valid(content) {
			return errors.New("the text is not valid UTF-8; convert the file to UTF-8")
		}
		return s.rows.Set(column, format.Text(content))
	case kind == ".json" || kind == ".jsn":
		return s.objects.SetMember(column, content)
	case kind == ".npy":
		tensor, err := array.NPYValue(content)
		if err != nil {
			return err
		}
		return s.rows.Set(column, tensor)
	}
	if format.IsCommonImage(kind) || s.images[column] {
		return s.rows.Set(column, format.Image(content))
	}
	return s.rows.Set(column, content)
}
