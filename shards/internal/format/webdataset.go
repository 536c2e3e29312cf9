package format

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// webdatasets are tar archives with the files of a sample behind each other. They have
// the same name up to its first dot, which is the column __key__. The rest of the name
// is the column, and its last part tells the type.
//
// If a sample lacks a file, that is null. If its files lie apart, each group is a row,
// as in Python's webdataset.
var webdatasets = Format{
	Name:     "webdataset",
	Suffixes: []string{".tar"},
	Is:       isTar,
	Open:     eachFile(openWebDataset),
}

func isTar(head []byte) bool {
	_, err := tar.NewReader(bytes.NewReader(head)).Next()
	return err == nil || len(head) > 262 && string(head[257:262]) == "ustar"
}

// memberName matches the key and the column of a file. Others aren't part of a sample.
var memberName = regexp.MustCompile(`^((?:.*/|)[^./]+)\.([^/]*)$`)

func openWebDataset(_ context.Context, in *File, opts Options) ([]Part, error) {
	return []Part{{Name: in.Name, Rows: -1, File: in.File, Read: func(ctx context.Context, write func([]Column) error) error {
		err := readWebDataset(ctx, in, opts.Refs, write)
		if errors.Is(err, ErrAgain) {
			opts.Refs = false
		}
		return err
	}}}, nil
}

// readWebDataset reads an archive. If refs is true, large files may stay there. It fails
// with ErrAgain if they can't.
func readWebDataset(ctx context.Context, file *File, refs bool, write func([]Column) error) error {
	stream, err := file.Stream(ctx)
	if err != nil {
		return err
	}
	defer stream.Close()
	in := &ending{ReadSeeker: stream.(io.ReadSeeker)}
	files := tar.NewReader(in)
	rows := NewRows(file.Name, write)
	w := sample{rows: rows, objects: newObjects(rows).in(ctx), archive: in}
	if _, err := in.Seek(0, io.SeekCurrent); refs && err == nil {
		w.refs = map[string]bool{}
	}
	key, bad := "", "" // bad is the key of a sample that is left out
	end := func() error {
		if key == "" {
			return nil
		}
		return rows.End()
	}
	for {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		h, err := files.Next()
		if err == io.EOF && !in.eof { // there was a mark behind the last file
			break
		} else if err != nil {
			return rows.Err(short(err))
		}
		name := memberName.FindStringSubmatch(h.Name)
		if name == nil || h.Typeflag != tar.TypeReg || strings.HasPrefix(h.Name, "__") && strings.HasSuffix(h.Name, "__") {
			continue
		}
		if name[1] == bad {
			continue
		}
		if w.refs != nil && h.PAXRecords["GNU.sparse.major"]+h.PAXRecords["GNU.sparse.map"] != "" {
			return ErrAgain // its content isn't in one piece
		}
		if key != name[1] {
			if err := end(); err != nil {
				return err
			}
			if key = name[1]; !utf8.ValidString(key) {
				return rows.Err(fmt.Errorf("the name %q isn't UTF-8: rename the file", h.Name))
			}
			if err := rows.Set("__key__", key); err != nil {
				return err
			}
		}
		if err := w.set(strings.ToLower(name[2]), h.Size, files); err != nil {
			if err := rows.Skip(ctx, rows.Err(fmt.Errorf("%s: %w", h.Name, err))); err != nil {
				return err
			}
			key, bad = "", key
		}
	}
	if err := end(); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, stream); err != nil { // it may have a checksum
		return file.wrong(short(err))
	}
	return rows.Flush()
}

// ending notes whether a reader was read beyond its end.
type ending struct {
	io.ReadSeeker
	eof bool
}

func (e *ending) Read(b []byte) (int, error) {
	n, err := e.ReadSeeker.Read(b)
	e.eof = e.eof || n == 0 && err == io.EOF
	return n, err
}

// sample sets the columns of a row from files.
type sample struct {
	rows    *Rows
	objects *objects
	content bytes.Buffer
	archive io.Seeker
	refs    map[string]bool // whether a column has references; nil if none may
}

// If the first file of a column has at least this size, a page, all its files stay in the
// archive. Small ones are read faster if they lie together. Tests change it.
var largeFile = int64(4 << 10)

// parsed matches the types of files whose bytes set changes.
var parsed = regexp.MustCompile(`^\.(cls2?|index|inx|id|count|txt|text|transcript|json|jsn|npy|gz)$`)

// stays reports whether a file of the column stays in the archive.
func (s *sample) stays(column, kind string, size int64) bool {
	if s.refs == nil || size > maxBlock || parsed.MatchString(kind) {
		return false
	}
	if _, ok := s.refs[column]; !ok {
		s.refs[column] = size >= largeFile
	}
	return s.refs[column]
}

// set sets a column to the content of a file, whose type is the last part of the name.
func (s *sample) set(column string, size int64, file io.Reader) error {
	kind := path.Ext("." + column)
	if s.stays(column, kind, size) {
		begin, err := s.archive.Seek(0, io.SeekCurrent)
		if err != nil {
			return err
		}
		ref := Ref{ipcfile.Bytes, begin, begin + size}
		if slices.Contains(images.Suffixes, kind) {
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
	if _, err := s.content.ReadFrom(io.LimitReader(file, maxBlock+1)); err != nil { // Set refuses more
		return short(err)
	}
	content := s.content.Bytes()
	switch kind {
	case ".cls", ".cls2", ".index", ".inx", ".id", ".count":
		i, err := strconv.ParseInt(string(bytes.TrimSpace(content)), 10, 64)
		if err != nil {
			return fmt.Errorf("%.20q isn't an integer", content)
		}
		return s.rows.Set(column, i)
	case ".txt", ".text", ".transcript":
		if !utf8.Valid(content) {
			return errors.New("the text isn't UTF-8: convert it")
		}
		return s.rows.Set(column, Text(content))
	case ".json", ".jsn":
		return s.objects.setMember(column, content)
	case ".npy":
		array, err := npyTensor(content)
		if err != nil {
			return err
		}
		return s.rows.Set(column, array)
	}
	if slices.Contains(images.Suffixes, kind) {
		return s.rows.Set(column, Image(content))
	}
	return s.rows.Set(column, content)
}
