package ipcfile

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
)

// flattenColumns adds a record's columns to found, keyed by name. Each struct field becomes a separate column with a
// dotted name.
func flattenColumns(prefix string, fields []arrow.Field, columns func(i int) arrow.Array, found map[string]arrow.Array) {
	for i, f := range fields {
		c := columns(i)
		if s, ok := c.(*array.Struct); ok {
			flattenColumns(prefix+f.Name+".", s.DataType().(*arrow.StructType).Fields(), s.Field, found)
		} else {
			found[prefix+f.Name] = c
		}
	}
}

// Every column of a Hugging Face Arrow stream must contain the same values as the Arrow library reads. Columns with
// nulls must return a NullError.
func TestStreamsMatchArrowReader(t *testing.T) {
	names, err := filepath.Glob("../../testdata/huggingface/*/data*.arrow")
	if err != nil || len(names) == 0 {
		t.Fatalf("found no Hugging Face test files (error: %v)", err)
	}
	read := 0
	for _, name := range names {
		ours := mustOpen(t, name)
		f, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		arrows, err := ipc.NewReader(f)
		if err != nil {
			t.Fatal(name, err)
		}
		k := 0
		for ; arrows.Next(); k++ {
			record := arrows.Record()
			found := map[string]arrow.Array{}
			flattenColumns("", record.Schema().Fields(), record.Column, found)
			for column, want := range found {
				columns, err := ours.Columns([]string{column})
				if err != nil {
					t.Fatal(err)
				}
				values, rows, err := ours.Values(k, columns)
				if countNulls(want) > 0 {
					if null, ok := errors.AsType[*NullError](err); !ok || !errors.Is(err, ErrUnsupported) || null.Row < 0 {
						t.Errorf("%s: %s with nulls: %v", name, column, err)
					}
					continue
				}
				if err != nil {
					t.Error(err)
				} else if got := copyRows(values[0], columns[0].Field, rows); !reflect.DeepEqual(got, arrowRows(want)) {
					t.Errorf("%s: %s: %x, want %x", name, column, got, arrowRows(want))
				}
				read++
			}
		}
		if k != ours.Batches() || arrows.Err() != nil {
			t.Errorf("%s: %d record batches, want %d, %v", name, ours.Batches(), k, arrows.Err())
		}
	}
	if read < 40 {
		t.Errorf("only %d columns were compared", read)
	}
}

// A stream that is truncated or has trailing bytes must be rejected, and no bit flip may cause a panic.
func TestCorruptStreamIsRejected(t *testing.T) {
	content, err := os.ReadFile("../../testdata/huggingface/splits/test/data-00000-of-00001.arrow")
	if err != nil {
		t.Fatal(err)
	}
	if err := readColumns(content, "x"); err != nil {
		t.Fatal(err)
	}
	for n := range content {
		if readColumns(content[:n:n], "x") == nil {
			t.Errorf("the first %d of %d bytes were read without an error", n, len(content))
		}
	}
	if err := readColumns(append(bytes.Clone(content), content...), "x"); err == nil || !strings.Contains(err.Error(), "unexpected bytes after the end marker") {
		t.Errorf("two streams in a file: %v", err)
	}
	for bit := range 8 * len(content) { // must not panic or hang
		content[bit/8] ^= 1 << (bit % 8)
		readColumns(content, "x")
		content[bit/8] ^= 1 << (bit % 8)
	}
}

// A Hugging Face Image feature is read as an image by default, and as raw bytes if it sets "decode" to false.
func TestImageFeatureHonorsDecodeFlag(t *testing.T) {
	f := features{text: []byte(`{"info": {"features": {
		"a": {"_type": "Image"}, "b": {"decode": true, "_type": "Image"}, "c": {"decode": false, "_type": "Image"}, "d": {"_type": "Audio"}
	}}}`)}
	for column, want := range map[string]Kind{"a": Image, "b": Image, "c": Bytes, "d": Bytes, "e": ""} {
		if found, err := f.find(column); err != nil || found.kind() != want {
			t.Errorf("column %s: %q, %v; want %q", column, found.kind(), err, want)
		}
	}
}
