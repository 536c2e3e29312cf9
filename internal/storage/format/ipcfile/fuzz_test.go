package ipcfile

import (
	"bytes"
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/mutate"
)

// seedCorpus returns the contents of valid Arrow files and streams, for use as fuzz seeds.
func seedCorpus(tb testing.TB) [][]byte {
	all := [][]byte{int64File().encode(), raggedFile().encode(), packedFile(tb)}
	for _, pattern := range []string{"../../testdata/valid/*", "../../testdata/huggingface/*/*.arrow"} {
		names, err := filepath.Glob(pattern)
		if err != nil || len(names) == 0 {
			tb.Fatalf("no seed files match %s (error: %v)", pattern, err)
		}
		for _, name := range names {
			content, err := os.ReadFile(name)
			if err != nil {
				tb.Fatal(err)
			}
			all = append(all, content)
		}
	}
	return all
}

func FuzzRead(f *testing.F) {
	for _, content := range seedCorpus(f) {
		f.Add(content)
	}
	f.Fuzz(checkFile)
}

// TestReadMutatedFiles runs the checks of FuzzRead on randomly corrupted copies of the seed files. The copies are not
// in the seed corpus, because they would take up all the time of a short fuzzing run.
func TestReadMutatedFiles(t *testing.T) {
	for _, content := range seedCorpus(t) {
		for _, damaged := range mutate.Copies(content, 1, 40) {
			checkFile(t, damaged)
		}
	}
}

// checkFile parses arbitrary bytes as an Arrow file and as a stream. Parsing may fail, but it must not read out of
// bounds or modify content.
func checkFile(t *testing.T, content []byte) {
	before := bytes.Clone(content)
	file := &File{Data: content}
	if Guard(func() error { return file.parse(file.newPageLoader(t.Context()), func(int) {}) }) == nil {
		for _, field := range file.fields {
			if field.err == nil {
				checkColumn(t, file, field.name, nil)
				checkColumn(t, file, field.name, make([]byte, 8))
			}
		}
	}
	checkMessages(t, bytes.TrimPrefix(content, []byte(magic+"\x00\x00")))
	if !bytes.Equal(content, before) {
		t.Error("reading has changed the file")
	}
}

// checkColumn reads the named column from every record batch, and checks that all accepted rows are in bounds. If
// fill is not nil, it replaces null values.
func checkColumn(t *testing.T, file *File, name string, fill []byte) {
	_, _ = file.Classes(name) // Classes and Hints must not panic
	_, _ = file.Hints(name)
	columns, err := file.Columns([]string{name})
	if err != nil {
		return
	}
	c := columns[0]
	if fill != nil {
		c.Fill = fill[:c.Field.Type.Size()]
	}
	for k := range file.Batches() {
		values, rows, err := file.Values(k, []Column{c})
		if err != nil || c.Field.Ragged() && values[0].CheckRows(rows) != nil {
			continue
		}
		// Limit the row count, because even a small file can expand to a lot of memory.
		if n := min(rows, 1000); len(copyRows(values[0], c.Field, n)) != n {
			t.Errorf("some of the %d rows of %v are missing", rows, c.Field)
		}
		if f := c.Field; !f.Ragged() && rows > 0 {
			values[0].Copy(make([]byte, f.RowBytes()), rows-1, rows, f.RowBytes())
		}
	}
}

// checkMessages parses stream one message at a time, like the decoder for compressed and remote files. It checks that
// every byte range to be fetched lies within the body of its message.
func checkMessages(t *testing.T, stream []byte) {
	var projection *Projection
	views := Views{math.MaxInt, math.MaxInt}
	for bytes.HasPrefix(stream, []byte(marker)) {
		_, size, _, err := InspectMessage(stream, &views)
		if err != nil {
			return
		}
		meta, _ := messageMetadata(stream) // already validated by InspectMessage
		message := stream[:len(endOfStream)+len(meta)]
		if size < 0 || size > int64(len(stream)-len(message)) {
			return
		}
		stream = stream[len(message)+int(size):]
		if projection == nil {
			if projection = projectSchema(message); projection == nil {
				return
			}
			continue
		}
		_, spans, err := projection.Rewrite(message)
		if err != nil {
			return
		}
		for _, span := range spans {
			if span.Begin < 0 || span.End < span.Begin || span.End > size {
				t.Fatalf("byte range %v is outside the message body of %d bytes", span, size)
			}
		}
	}
}

// projectSchema returns a Projection that selects a fixed subset of the fields in a schema message. It returns nil if
// the message is malformed.
func projectSchema(schema []byte) *Projection {
	if _, err := ReadSchema(schema, nil); err != nil {
		return nil
	}
	schema, _, err := WithOldTypes(schema)
	if err != nil {
		return nil
	}
	projection, err := Project(schema, FieldMask{1: nil, 2: {0: nil}})
	if err != nil {
		return nil
	}
	return projection
}
