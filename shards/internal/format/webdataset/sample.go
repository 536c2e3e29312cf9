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

// sample sets the columns of a row from files.
type sample struct {
	rows    *format.Rows
	objects *json.Objects
	content bytes.Buffer
	*tarColumns
	has  map[string]bool // the columns of the sample so far
	held []tarMember     // files that may stand in for one with another extension
	refs map[string]bool // whether a column has references; nil if none may
}

// If the first file of a column has at least this size, a page, all its files stay in the
// archive. Small ones are read faster if they are stored together. Tests change it.
var largeFile = int64(4 << 10)

// parsed matches the types of files whose bytes set changes.
var parsed = lazy.Regexp(`^\.(cls2?|class|index|inx|id|count|txt|text|transcript|json|jsn|npy|gz)$`)

// stays reports whether a file of the column stays in the archive.
func (s *sample) stays(column, kind string, size int64) bool {
	if s.refs == nil || size > format.MaxBlockBytes || parsed().MatchString(kind) {
		return false
	}
	if _, ok := s.refs[column]; !ok {
		s.refs[column] = size >= largeFile
	}
	return s.refs[column]
}

// add adds a file to the sample.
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

// end sets the columns of the files that were held back.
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

// set sets a column to the content of a file, whose type is the last part of the name.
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
	if _, err := s.content.ReadFrom(io.LimitReader(file, format.MaxBlockBytes+1)); err != nil { // Set refuses more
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
