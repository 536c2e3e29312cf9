package webdataset

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/array"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/json"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// sampleBuilder builds one row from the files of a WebDataset sample.
type sampleBuilder struct {
	rows        *format.Rows
	jsonDecoder *json.Decoder
	content     []byte
	*tarColumns
	hasColumn map[string]bool // the columns seen so far in the current sample
	pending   []tarMember     // files that may substitute for a missing one with another extension, such as .png for .jpg
	usesRefs  map[string]bool // for each column, whether it stores references into the archive; nil if references are disabled
}

// minRefSize is one page. If the first file of a column is at least this large, all files of the column are
// referenced in the archive instead of copied. Smaller files are faster to read when they are stored together. Tests
// override this value.
var minRefSize = int64(4 << 10)

// decodedExt matches the extensions of the files that setColumn decodes instead of storing their raw bytes.
var decodedExt = lazy.Regexp(`^\.(cls2?|class|index|inx|id|count|txt|text|transcript|json|jsn|npy|gz)$`)

// shouldReference reports whether a file with the given extension and size should be stored as a reference into the
// archive instead of being copied. The size of a column's first file decides for the whole column.
func (s *sampleBuilder) shouldReference(column, ext string, size int64) bool {
	if s.usesRefs == nil || decodedExt().MatchString(ext) {
		return false
	}
	if _, ok := s.usesRefs[column]; !ok {
		s.usesRefs[column] = size >= minRefSize
	}
	return s.usesRefs[column]
}

// addFile adds m to the current sample. If m might substitute for a file with another extension, such as .png for
// .jpg, it is buffered until the sample is complete.
func (s *sampleBuilder) addFile(m tarMember) error {
	s.hasColumn[m.column] = true
	if m.size > format.MaxBlockBytes {
		err := fmt.Errorf("the file has %d bytes, so the row exceeds the size limit of %d bytes; split it into smaller files", m.size, format.MaxBlockBytes)
		return format.Mark(err, format.ErrWholeRow)
	}
	if primary := s.primaryColumn[mediaGroupOf(m.column)]; primary == "" || s.hasColumn[primary] {
		return s.setColumn(m)
	}
	content, err := format.ReadMost(m.content, nil, int(m.size))
	m.content = bytes.NewReader(content)
	s.pending = append(s.pending, m)
	return explainTruncation(err)
}

// finish stores the files that addFile has buffered, and completes the row. A buffered file goes into the dataset's
// primary column for its media type if the sample has no file for that column.
func (s *sampleBuilder) finish(notes note.Sink) error {
	for _, m := range s.pending {
		if primary := s.primaryColumn[mediaGroupOf(m.column)]; !s.hasColumn[primary] {
			notes.Warnf("for samples without a .%s file, the .%s file is read into column %[1]q instead",
				primary, m.column)
			m.column, s.hasColumn[primary] = primary, true
		}
		if err := s.setColumn(m); err != nil {
			return s.rows.Err(fmt.Errorf("%s: %w", m.name, err))
		}
	}
	return s.rows.End()
}

// setColumn decodes the file m according to its last extension, and stores the value in the current row.
func (s *sampleBuilder) setColumn(m tarMember) (err error) {
	column := m.column
	ext := path.Ext("." + column)
	if s.shouldReference(column, ext, m.size) {
		ref := format.Ref{Kind: ipcfile.Bytes, Begin: m.offset, End: m.offset + m.size}
		if format.IsCommonImage(ext) || s.isImage[column] {
			ref.Kind = ipcfile.Image
		}
		return s.rows.Set(column, ref)
	}
	if ext == ".gz" {
		var in io.Reader
		if in, err = gzip.NewReader(m.content); err != nil {
			return err
		}
		ext = path.Ext("." + strings.TrimSuffix(column, ext))
		s.content, err = format.ReadValue(in, s.content)
	} else {
		s.content, err = format.ReadMost(m.content, s.content[:0], int(m.size))
	}
	if err != nil {
		return explainTruncation(err)
	}
	content := s.content
	if s.isText[column] {
		ext = ".txt"
	}
	switch {
	case s.isBinary[column]:
	case integerExt().MatchString(ext):
		i, err := strconv.ParseInt(string(bytes.TrimSpace(content)), 10, 64)
		if err != nil {
			return fmt.Errorf("cannot parse %.20q as a 64-bit integer", content)
		}
		return s.rows.Set(column, i)
	case ext == ".txt" || ext == ".text" || ext == ".transcript":
		if !utf8.Valid(content) {
			return errors.New("the text is not valid UTF-8; convert the file to UTF-8")
		}
		return s.rows.Set(column, format.Text(content))
	case ext == ".json" || ext == ".jsn":
		return s.jsonDecoder.SetMember(column, content)
	case ext == ".npy":
		tensor, err := array.DecodeNPY(content)
		if err != nil {
			return err
		}
		return s.rows.Set(column, tensor)
	}
	if format.IsCommonImage(ext) || s.isImage[column] {
		return s.rows.Set(column, format.Image(content))
	}
	return s.rows.Set(column, content)
}
