package ipcfile

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
)

// packedFile returns an Arrow file written with Options.Pack. Columns a and b are packed together, and column c is
// too wide to be packed.
func packedFile(t testing.TB) []byte {
	t.Helper()
	columns := []batch.Column{
		batch.Values("a", []uint8{1, 0, 1}),
		batch.Values("b", []float32{1, 2, 3, 4, 5, 6}, 2),
		batch.Values("c", make([]int64, 27), 9),
	}
	name := filepath.Join(t.TempDir(), "packed.arrow")
	w, err := Create(name, []batch.Field{columns[0].Field, columns[1].Field, columns[2].Field}, Options{Kinds: map[string]Kind{"a": Bool}, Pack: true})
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Write(columns, []Null{{}, {Rows: []bool{false, true, false}, Values: []bool{4: true, 5: false}}}); err != nil {
		t.Fatal(err)
	}
	if _, _, err := w.Close(); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// readPacked reads all rows of a file with packed columns.
func readPacked(content []byte) (columns []Column, data [][]byte, err error) {
	f := &File{Data: content}
	if err := Guard(func() error { return f.parse(f.newPageLoader(context.Background()), func(int) {}) }); err != nil {
		return nil, nil, err
	}
	if columns, err = f.Columns(nil); err != nil {
		return nil, nil, err
	}
	for i := range columns {
		columns[i].Fill = make([]byte, columns[i].Field.Type.Size())
	}
	values, rows, err := f.Values(0, columns)
	if err != nil {
		return nil, nil, err
	}
	for i, c := range columns {
		size := c.Field.RowBytes()
		all := make([]byte, rows*size)
		values[i].Copy(all, 0, rows, size)
		data = append(data, all)
	}
	return columns, data, nil
}

func TestPackedColumnsRoundTrip(t *testing.T) {
	columns, data, err := readPacked(packedFile(t))
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, c := range columns {
		rows, offset := c.Packed()
		got = append(got, c.Field.String()+" "+string(c.Kind))
		if want := map[string]int{"a": 8, "b": 0}[c.Field.Name]; offset != want || (rows == nil) != (c.Field.Name == "c") {
			t.Errorf("column %s is at byte %d of rows %v", c.Field.Name, offset, rows)
		}
	}
	if want := []string{"a uint8 bool", "b float32[2] number", "c int64[9] number"}; !slices.Equal(got, want) {
		t.Errorf("the columns are %q, want %q", got, want)
	}
	if b := batch.Values("b", []float32{1, 2, 0, 0, 0, 6}).Data; !bytes.Equal(data[0], []byte{1, 0, 1}) || !bytes.Equal(data[1], b) {
		t.Errorf("the rows are %v", data)
	}
}

// Invalid metadata for a packed column must cause a descriptive error, and no bit flip in the file may cause a panic.
func TestCorruptPackedColumnsAreRejected(t *testing.T) {
	content := packedFile(t)
	for _, c := range []struct{ old, new, want string }{
		{`"offset":8`, `"offset":9`, ""}, // valid, because byte 9 is padding
		{`"offset":8`, `"offset":-`, `column "a": malformed packed column: invalid metadata: invalid character`},
		{`"offset":0`, `"offset":2`, `column "b": malformed packed column: invalid size 8 or offset 2 for a row of 16 bytes`},
		{`"shape":[2]`, `"shape":[5]`, `column "b": malformed packed column: shape [5] in the metadata does not match shape [2]`},
		{`"shape":[2]`, `"shape":[0]`, `column "b": malformed packed column: shape [0] in the metadata does not match shape [2]`},
		{`"shape":[2]`, `"shape":-1 `, `column "b": malformed packed column: invalid metadata: json: cannot unmarshal`},
		{`"uint8"`, `"uint9"`, `column "a": malformed packed column: invalid metadata: batch: unknown data type "uint9"`},
		{`"type":"uint8"`, `"Kind":"uint8"`, `column "a": malformed packed column: invalid size 0 or offset 8`},
		{`"kind":"bool"`, `"kind":"text"`, `column "a": malformed packed column: expected numbers or booleans, but got "text"`},
		{"rows\x00", "rosw\x00", `column "a": the Arrow file is corrupt: the data that its schema declares for this column is missing`},
	} {
		if !bytes.Contains(content, []byte(c.old)) {
			t.Fatalf("the file has no %s", c.old)
		}
		_, _, err := readPacked(bytes.ReplaceAll(content, []byte(c.old), []byte(c.new)))
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s instead of %s: %v, want %s", c.new, c.old, err, c.want)
		}
	}
	for bit := range 8 * len(content) {
		content[bit/8] ^= 1 << (bit % 8)
		readPacked(content) // must not panic
		content[bit/8] ^= 1 << (bit % 8)
	}
}
