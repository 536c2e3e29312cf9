package ipcfile

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"
	flatbuffers "github.com/google/flatbuffers/go"

	"github.com/shardfeed/shardfeed/batch"
)

func open(t testing.TB, name string) *File {
	t.Helper()
	f, err := Open(t.Context(), name, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

// validFiles returns the files that testdata/valid.py wrote.
func validFiles(t *testing.T) []string {
	names, err := filepath.Glob("../../testdata/valid/*.arrow")
	if err != nil || len(names) < 20 {
		t.Fatal(names, err)
	}
	return names
}

// Values compares the counts of nodes and buffers with those in the file.
// They must match for columns of every layout.
func TestCounts(t *testing.T) { testCounts(t, validFiles(t)) }

// The counts also match in files by other versions of Arrow. See CONTRIBUTING.md.
func TestCorpus(t *testing.T) {
	dir := os.Getenv("SHARDFEED_CORPUS")
	if dir == "" {
		t.Skip("SHARDFEED_CORPUS is not set")
	}
	names, err := filepath.Glob(filepath.Join(dir, "arrow-ipc/valid/*/*.arrow_file"))
	if err != nil || len(names) == 0 {
		t.Fatalf("no Arrow files in %s: %v", dir, err)
	}
	testCounts(t, names)
}

func testCounts(t *testing.T, names []string) {
	for _, name := range names {
		file, err := Open(t.Context(), name, nil)
		if strings.Contains(name, "bigendian") {
			if !errors.Is(err, ErrUnsupported) || !strings.Contains(err.Error(), "byte order") {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		if err != nil {
			t.Error(err)
			continue
		}
		for k := range file.Batches() {
			_, _, err := file.Values(k, nil)
			if compressed := strings.Contains(name, "lz4") || strings.Contains(name, "zstd"); compressed != errors.Is(err, ErrUnsupported) || !compressed && err != nil {
				t.Error(err)
			}
		}
		file.Close()
	}
}

// Each column has the values that Arrow's reader finds, or an error names the
// column and the reason: its type, its nulls or its name.
func TestColumns(t *testing.T) {
	read, nulls := 0, 0
	for _, name := range []string{
		"integers", "floats", "text", "fixed_binary", "null", "no_batches", "no_rows", "metadata", "same_names", "times",
		"intervals", "decimals", "lists", "structs", "maps", "runs", "extension", "dictionaries", "deep_dictionaries", "unions",
	} {
		name = "../../testdata/valid/" + name + ".arrow"
		ours := open(t, name)
		f, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		arrows, err := ipc.NewFileReader(f)
		if err != nil {
			t.Fatal(name, err)
		}
		if n := arrows.NumRecords(); n != ours.Batches() {
			t.Fatalf("%s: %d record batches, want %d", name, ours.Batches(), n)
		}
		for i, field := range arrows.Schema().Fields() {
			columns, err := ours.Columns([]string{field.Name})
			number := batchTypes[leafOf(field.Type).ID()]
			if (number != 0) == errors.Is(err, ErrUnsupported) && len(arrows.Schema().FieldIndices(field.Name)) == 1 {
				t.Errorf("%s: %v: %v", name, field, err)
			}
			if err != nil {
				if !strings.Contains(err.Error(), fmt.Sprintf("column %q", field.Name)) || !strings.Contains(err.Error(), name) {
					t.Errorf("%v: doesn't name file and column", err)
				}
				continue
			}
			if columns[0].Field.Name != field.Name || columns[0].Field.Type != number {
				t.Errorf("%s: %v read as %v", name, field, columns[0].Field)
			}
			for k := range ours.Batches() {
				record, err := arrows.RecordAt(k)
				if err != nil {
					t.Fatal(err)
				}
				values, rows, err := ours.Values(k, columns)
				column := record.Column(i)
				switch {
				case nullsOf(column) > 0:
					nulls++
					if !errors.Is(err, ErrUnsupported) || !strings.Contains(err.Error(), "null") {
						t.Errorf("%s: %v with %d nulls: %v", name, field, nullsOf(column), err)
					}
				case err != nil:
					t.Error(err)
				case rows != column.Len() || !reflect.DeepEqual(rowsOf(values[0], columns[0].Field, rows), arrowRows(column)):
					t.Errorf("%s: record batch %d: %v: %d rows % x, want %d % x", name, k, field, rows, rowsOf(values[0], columns[0].Field, rows), column.Len(), arrowRows(column))
				default:
					read++
				}
			}
		}
	}
	if read < 20 || nulls < 5 {
		t.Errorf("%d columns read, %d with nulls: too few to say anything", read, nulls)
	}
}

// leafOf returns the type of the values in a column, whether in lists or not.
func leafOf(typ arrow.DataType) arrow.DataType {
	switch typ := typ.(type) {
	case *arrow.ListType:
		return fixedLeafOf(typ.Elem())
	case *arrow.LargeListType:
		return fixedLeafOf(typ.Elem())
	case *arrow.BinaryType, *arrow.StringType, *arrow.LargeBinaryType, *arrow.LargeStringType:
		return arrow.PrimitiveTypes.Uint8
	}
	return fixedLeafOf(typ)
}

func fixedLeafOf(typ arrow.DataType) arrow.DataType {
	if list, ok := typ.(*arrow.FixedSizeListType); ok {
		return fixedLeafOf(list.Elem())
	}
	return typ
}

func nullsOf(a arrow.Array) int {
	if list, ok := a.(array.ListLike); ok {
		return list.NullN() + nullsOf(list.ListValues())
	}
	return a.NullN()
}

// arrowRows returns the bytes of each row, read with Arrow's library.
func arrowRows(a arrow.Array) (rows [][]byte) {
	for i := range a.Len() {
		rows = append(rows, arrowRow(a, i))
	}
	return rows
}

func arrowRow(a arrow.Array, i int) []byte {
	switch a := a.(type) {
	case *array.Binary:
		return append([]byte{}, a.Value(i)...)
	case *array.LargeBinary:
		return append([]byte{}, a.Value(i)...)
	case *array.String:
		return []byte(a.Value(i))
	case *array.LargeString:
		return []byte(a.Value(i))
	case array.ListLike:
		row := []byte{}
		begin, end := a.ValueOffsets(i)
		for k := begin; k < end; k++ {
			row = append(row, arrowRow(a.ListValues(), int(k))...)
		}
		return row
	}
	if a, ok := a.(*array.Boolean); ok {
		if a.Value(i) {
			return []byte{1}
		}
		return []byte{0}
	}
	size := a.DataType().(arrow.FixedWidthDataType).Bytes()
	return a.Data().Buffers()[1].Bytes()[(a.Data().Offset()+i)*size:][:size]
}

// rowsOf returns the bytes of each row in a batch. It panics if they lie outside of v.Data.
func rowsOf(v Values, f batch.Field, n int) (rows [][]byte) {
	for i := range n {
		begin, end, ok, size := i, i+1, true, f.RowBytes()
		if f.Ragged() {
			size = f.Item().RowBytes()
			begin, end, ok = v.Row(i)
		}
		if !ok {
			return nil
		}
		row := make([]byte, (end-begin)*size)
		v.Copy(row, begin, end, size)
		rows = append(rows, row)
	}
	return rows
}

var batchTypes = map[arrow.Type]batch.Type{
	arrow.INT8: batch.Int8, arrow.INT16: batch.Int16, arrow.INT32: batch.Int32, arrow.INT64: batch.Int64,
	arrow.UINT8: batch.Uint8, arrow.UINT16: batch.Uint16, arrow.UINT32: batch.Uint32, arrow.UINT64: batch.Uint64,
	arrow.BOOL: batch.Uint8, arrow.DATE32: batch.Int32, arrow.DATE64: batch.Int64, arrow.TIME32: batch.Int32, arrow.TIME64: batch.Int64,
	arrow.TIMESTAMP: batch.Int64, arrow.DURATION: batch.Int64,
	arrow.FLOAT16: batch.Float16, arrow.FLOAT32: batch.Float32, arrow.FLOAT64: batch.Float64,
}

// A column is found after a column of any type.
func TestColumnAfter(t *testing.T) {
	i32, str := arrow.PrimitiveTypes.Int32, arrow.BinaryTypes.String
	fields := []arrow.Field{{Name: "a", Type: i32, Nullable: true}, {Name: "b", Type: str, Nullable: true}}
	for _, typ := range []arrow.DataType{
		arrow.Null, arrow.FixedWidthTypes.Boolean, str, arrow.BinaryTypes.LargeBinary, &arrow.FixedSizeBinaryType{ByteWidth: 5},
		&arrow.Decimal128Type{Precision: 5, Scale: 1}, &arrow.Decimal256Type{Precision: 5, Scale: 1},
		arrow.FixedWidthTypes.Date32, arrow.FixedWidthTypes.Time64us, arrow.FixedWidthTypes.Timestamp_s, arrow.FixedWidthTypes.Duration_s,
		arrow.FixedWidthTypes.MonthInterval, arrow.FixedWidthTypes.MonthDayNanoInterval,
		arrow.ListOf(str), arrow.LargeListOf(i32), arrow.FixedSizeListOf(3, str), arrow.MapOf(str, i32), arrow.ListOf(arrow.ListOf(i32)),
		arrow.StructOf(fields...), arrow.StructOf(), arrow.StructOf(arrow.Field{Name: "s", Type: arrow.StructOf(fields...), Nullable: true}),
		arrow.SparseUnionOf(fields, []arrow.UnionTypeCode{0, 1}), arrow.DenseUnionOf(fields, []arrow.UnionTypeCode{0, 1}),
		&arrow.DictionaryType{IndexType: arrow.PrimitiveTypes.Int8, ValueType: str},
		arrow.RunEndEncodedOf(i32, str),
	} {
		t.Run(typ.String(), func(t *testing.T) {
			schema := arrow.NewSchema([]arrow.Field{{Name: "before", Type: typ, Nullable: true}, {Name: "x", Type: arrow.PrimitiveTypes.Int64}}, nil)
			var file bytes.Buffer
			w, err := ipc.NewFileWriter(&seeker{Buffer: &file}, ipc.WithSchema(schema))
			if err != nil {
				t.Fatal(err)
			}
			for k := range 2 {
				b := array.NewRecordBuilder(memory.NewGoAllocator(), schema)
				for i := range 3 {
					b.Field(0).AppendEmptyValue()
					b.Field(1).(*array.Int64Builder).Append(int64(10*k + i))
				}
				if err := w.Write(b.NewRecord()); err != nil {
					t.Fatal(err)
				}
			}
			if err := w.Close(); err != nil {
				t.Fatal(err)
			}
			f := open(t, write(t, file.Bytes()))
			columns, err := f.Columns([]string{"x"})
			if err != nil {
				t.Fatal(err)
			}
			for k := range 2 {
				values, rows, err := f.Values(k, columns)
				if err != nil || rows != 3 || !bytes.Equal(values[0].Data, int64s(int64(10*k), int64(10*k+1), int64(10*k+2))) {
					t.Errorf("record batch %d: %d rows %v, %v", k, rows, values, err)
				}
			}
			if _, err := f.Columns([]string{"before"}); errors.Is(err, ErrUnsupported) == (batchTypes[leafOf(typ).ID()] != 0) && typ.String() != arrow.ListOf(arrow.ListOf(i32)).String() {
				t.Errorf("a column of type %v: %v", typ, err)
			}
		})
	}
}

// seeker is a buffer that returns its size as the offset.
type seeker struct{ *bytes.Buffer }

func (s *seeker) Seek(int64, int) (int64, error) { return int64(s.Len()), nil }

func int64s(values ...int64) (b []byte) {
	for _, v := range values {
		b = binary.LittleEndian.AppendUint64(b, uint64(v))
	}
	return b
}

// sample returns a file with a column x of int64 and the rows 7 and 8.
func sample() forged {
	return forged{
		version: 4,
		fields:  []fieldOf{intOf("x", 64, true)},
		rows:    2, nodes: [][2]int64{{2, 0}}, buffers: [][2]int64{{0, 0}, {8, 16}},
		body: int64s(1, 7, 8, 9),
	}
}

// ragged returns a file with a column x of lists, which have 2, 0 and 1 int32.
func ragged() forged {
	f := sample()
	f.fields = []fieldOf{{name: "x", kind: typeList, children: []fieldOf{intOf("item", 32, true)}}}
	f.rows, f.nodes = 3, [][2]int64{{3, 0}, {4, 0}}
	f.buffers = [][2]int64{{0, 0}, {0, 16}, {0, 0}, {16, 16}}
	f.body = int32s(1, 3, 3, 4, 6, 7, 8, 9)
	return f
}

func int32s(values ...int32) (b []byte) {
	for _, v := range values {
		b = binary.LittleEndian.AppendUint32(b, uint32(v))
	}
	return b
}

// Writers may lay out ragged columns in several ways.
func TestRagged(t *testing.T) {
	large := ragged()
	large.fields[0].kind = typeLargeList
	large.body = append(int64s(1, 3, 3, 4), int32s(6, 7, 8, 9)...)
	large.buffers = [][2]int64{{0, 0}, {0, 32}, {0, 0}, {32, 16}}

	padded := ragged() // writers pad to 8 or 64 bytes
	padded.buffers[1][1], padded.body = 24, append(int32s(1, 3, 3, 4, 0, 0), int32s(6, 7, 8, 9, 0, 0)...)
	padded.buffers[3] = [2]int64{24, 24}

	text := ragged()
	text.fields[0] = fieldOf{name: "x", kind: typeUTF8}
	text.nodes, text.buffers = text.nodes[:1], [][2]int64{{0, 0}, {0, 16}, {16, 4}}

	for name, tt := range map[string]struct {
		forged
		want [][]byte
	}{
		"lists": {ragged(), [][]byte{int32s(7, 8), {}, int32s(9)}}, "large lists": {large, [][]byte{int32s(7, 8), {}, int32s(9)}},
		"padded": {padded, [][]byte{int32s(7, 8), {}, int32s(9)}}, "text": {text, [][]byte{{0, 0}, {}, {0}}},
	} {
		t.Run(name, func(t *testing.T) {
			f := open(t, write(t, tt.bytes()))
			columns, err := f.Columns(nil)
			if err != nil {
				t.Fatal(err)
			}
			values, rows, err := f.Values(0, columns)
			if err != nil {
				t.Fatal(err)
			}
			if got := rowsOf(values[0], columns[0].Field, rows); !reflect.DeepEqual(got, tt.want) {
				t.Errorf("%v, want %v", got, tt.want)
			}
			if err := values[0].CheckRows(rows); err != nil {
				t.Error(err)
			}
		})
	}

	// Arrow allows arrays without rows to have no offsets.
	none := ragged()
	none.rows, none.nodes, none.buffers = 0, [][2]int64{{0, 0}, {0, 0}}, make([][2]int64, 4)
	f := open(t, write(t, none.bytes()))
	columns, err := f.Columns(nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, rows, err := f.Values(0, columns); rows != 0 || err != nil {
		t.Errorf("no rows: %d, %v", rows, err)
	}
}

// Files of old and of future versions of Arrow.
func TestForged(t *testing.T) {
	unionV4 := sample()
	unionV4.version = 3 // its unions have a bitmap: validity, types, offsets
	unionV4.fields = []fieldOf{{name: "u", kind: typeUnion, typ: func(b *flatbuffers.Builder) { b.PrependInt16Slot(0, 1, 0) }, children: []fieldOf{intOf("i", 8, true)}}, intOf("x", 64, true)}
	unionV4.nodes = [][2]int64{{2, 0}, {2, 0}, {2, 0}}
	unionV4.buffers = [][2]int64{{0, 0}, {0, 2}, {0, 8}, {0, 0}, {0, 2}, {0, 0}, {8, 16}}

	unionV5 := unionV4
	unionV5.version, unionV5.buffers = 4, unionV4.buffers[1:]

	views := sample() // two columns of views with 2 and 1 buffers
	views.fields = []fieldOf{{name: "v", kind: typeUTF8View}, {name: "w", kind: typeBinaryView}, intOf("x", 64, true)}
	views.nodes = [][2]int64{{2, 0}, {2, 0}, {2, 0}}
	views.buffers = [][2]int64{{0, 0}, {0, 32}, {0, 1}, {0, 1}, {0, 0}, {0, 32}, {0, 1}, {0, 0}, {8, 16}}
	views.variadic = []int64{2, 1}

	dictionary := sample() // of structs, whose fields are in the dictionary
	dictionary.fields = []fieldOf{{name: "d", kind: 13, dict: true, children: []fieldOf{intOf("a", 8, true), intOf("b", 8, true)}}, intOf("x", 64, true)}
	dictionary.nodes = [][2]int64{{2, 1}, {2, 0}}
	dictionary.buffers = [][2]int64{{0, 1}, {0, 2}, {0, 0}, {8, 16}}

	newer := sample() // a column of an unknown type after x
	newer.fields = append(newer.fields, fieldOf{name: "new", kind: 99})
	newer.nodes = append(newer.nodes, [2]int64{2, 0})

	short := sample()
	short.short = true

	for name, f := range map[string]forged{
		"plain": sample(), "union in metadata V4": unionV4, "union in V5": unionV5, "views": views,
		"dictionary of structs": dictionary, "a newer type after it": newer, "messages without a marker": short,
	} {
		t.Run(name, func(t *testing.T) {
			f := open(t, write(t, f.bytes()))
			columns, err := f.Columns([]string{"x"})
			if err != nil {
				t.Fatal(err)
			}
			values, rows, err := f.Values(0, columns)
			if err != nil || rows != 2 || !bytes.Equal(values[0].Data, int64s(7, 8)) {
				t.Errorf("%d rows %v, %v", rows, values, err)
			}
		})
	}
}

// Malformed and unsupported files.
func TestRefused(t *testing.T) {
	for _, tt := range []struct {
		name        string
		change      func(f *forged)
		unsupported bool
		want        string
	}{
		{"big-endian", func(f *forged) { f.big = true }, true, "unsupported: the file's byte order"},
		{"compressed", func(f *forged) { f.compressed = true }, true, "record batch 0: unsupported: the record batch is compressed"},
		{"nulls", func(f *forged) { f.nodes[0][1] = 1 }, true, `record batch 0: column "x": found 1 null`},
		{"negative nulls", func(f *forged) { f.nodes[0][1] = -1 }, false, `column "x": malformed record batch: found 2 values and -1 nulls`},
		{"24 bits", func(f *forged) { f.fields[0] = intOf("x", 24, false) }, true, `column "x": type uint24 is unsupported: columns must contain numbers`},
		{"float of no precision", func(f *forged) {
			f.fields[0] = fieldOf{name: "x", kind: typeFloat, typ: func(b *flatbuffers.Builder) { b.PrependInt16Slot(0, 3, 0) }}
		}, true, `column "x": type number 3 is unsupported`},
		{"lists of strings", func(f *forged) { f.fields[0] = listsOf(2, listsOf(3, fieldOf{name: "x", kind: 5})) }, true, `column "x": type fixed_size_list[2 3] of utf8 is unsupported`},
		{"lists of nothing", func(f *forged) { f.fields[0] = listsOf(0, intOf("x", 8, true)) }, true, `column "x": unsupported: fixed-size lists of length 0 cannot be read`},
		{"lists of a negative length", func(f *forged) { f.fields[0] = listsOf(-1, intOf("x", 8, true)) }, false, `column "x": malformed schema: invalid fixed list size -1`},
		{"lists without a type", func(f *forged) { f.fields[0].kind = typeFixedSizeList }, false, `column "x": malformed schema: list type has 0 child fields`},
		{"too large a row", func(f *forged) {
			x := intOf("x", 64, true)
			for range 4 {
				x = listsOf(math.MaxInt32, x)
			}
			f.fields[0] = x
		}, false, "a dimension is negative or too large"},
		{"a newer type", func(f *forged) { f.fields[0] = fieldOf{name: "x", kind: 99} }, true, `column "x": unsupported: unknown Arrow type number 99`},
		{"after a newer type", func(f *forged) { f.fields = []fieldOf{{name: "new", kind: 99}, intOf("x", 64, true)} }, true, `column "x": cannot read the columns stored after column "new": unsupported: unknown Arrow type number 99`},
		{"no type", func(f *forged) { f.fields[0].kind = 0 }, true, `column "x": unsupported: unknown Arrow type number 0`},
		{"two of a name", func(f *forged) { f.fields = append(f.fields, f.fields[0]) }, true, `column "x": unsupported: duplicate column name`},
		{"no such column", func(f *forged) { f.fields[0].name = "y" }, false, `the file has no column "x"; available columns: ["y"]`},
		{"types too deep", func(f *forged) {
			x := intOf("x", 64, true)
			for range 70 {
				x = listsOf(1, x)
			}
			f.fields[0] = x
		}, false, "malformed schema: column \"x\": the type is nested too deeply"},
		{"fewer values", func(f *forged) { f.nodes[0][0] = 1 }, false, `malformed record batch: found 1 values and 0 nulls, expected 2`},
		{"more rows than bytes", func(f *forged) { f.rows, f.nodes[0][0] = 3, 3 }, false, "malformed record batch: a buffer of 16 bytes is too small for 3 values of 8 bytes"},
		{"the largest number of rows", func(f *forged) { f.rows, f.nodes[0][0] = math.MaxInt64, math.MaxInt64 }, false, "malformed record batch: a buffer of 16 bytes is too small for 9223372036854775807 values"},
		{"more values than an int64 counts", func(f *forged) {
			f.fields[0] = listsOf(4, intOf("x", 64, true))
			f.rows, f.nodes = 1<<62, [][2]int64{{1 << 62, 0}, {0, 0}}
			f.buffers = append([][2]int64{{0, 0}}, f.buffers...)
		}, false, "malformed record batch: the total size of 4611686018427387904 lists of 4 values"},
		{"a negative number of rows", func(f *forged) { f.rows = -1 }, false, "malformed record batch: invalid row count -1"},
		{"values before the body", func(f *forged) { f.buffers[1][0] = -8 }, false, "malformed record batch: the 16-byte values buffer at offset -8"},
		{"values after the body", func(f *forged) { f.buffers[1][0] = 24 }, false, "malformed record batch: the 16-byte values buffer at offset 24 is out of range for a body of 32"},
		{"values of a negative length", func(f *forged) { f.buffers[1][1] = -1 }, false, "values buffer at offset 8 is out of range for a body of 32"},
		{"values of the largest length", func(f *forged) { f.buffers[1] = [2]int64{8, math.MaxInt64} }, false, "values buffer at offset 8 is out of range for a body of 32"},
		{"no node", func(f *forged) { f.nodes = nil }, false, "corrupt: a record batch has 0 arrays and 2 buffers, but the schema requires 1 and 2"},
		{"a buffer more", func(f *forged) { f.buffers = append(f.buffers, [2]int64{0, 0}) }, false, "corrupt: a record batch has 1 arrays and 3 buffers, but the schema requires 1 and 2"},
		{"no node, a newer type after it", func(f *forged) { f.nodes, f.fields = nil, append(f.fields, fieldOf{name: "new", kind: 99}) }, false, "the metadata of a column is missing"},
		{"no buffer, a newer type after it", func(f *forged) { f.buffers, f.fields = nil, append(f.fields, fieldOf{name: "new", kind: 99}) }, false, "a data buffer of a column is missing"},
		{"views without buffer counts", func(f *forged) { f.fields = []fieldOf{{name: "v", kind: typeUTF8View}, f.fields[0]} }, false, "describes 0 string view or binary view columns, expected 1"},
		{"a view of many buffers", func(f *forged) {
			f.fields, f.variadic = []fieldOf{{name: "v", kind: typeUTF8View}, f.fields[0]}, []int64{-1}
		}, false, "invalid buffer count 18446744073709551615"},
		{"nulls among lists", func(f *forged) { *f = ragged(); f.nodes[0][1] = 1 }, true, `column "x": found 1 null`},
		{"nulls in lists", func(f *forged) { *f = ragged(); f.nodes[1][1] = 1 }, true, `column "x": found 1 null`},
		{"fewer lists", func(f *forged) { *f = ragged(); f.nodes[0][0] = 2 }, false, "malformed record batch: found 2 values and 0 nulls, expected 3"},
		{"a negative number of items", func(f *forged) { *f = ragged(); f.nodes[1][0] = -1 }, false, "malformed record batch: found -1 values"},
		{"too few offsets", func(f *forged) { *f = ragged(); f.buffers[1][1] = 15 }, false, "malformed record batch: a buffer of 15 bytes is too small for 4 offsets of 4 bytes"},
		{"the largest number of lists", func(f *forged) {
			*f = ragged()
			f.rows, f.nodes[0][0] = math.MaxInt64, math.MaxInt64
		}, false, "malformed record batch: a buffer of 16 bytes is too small for 9223372036854775808 offsets"},
		{"offsets after the body", func(f *forged) { *f = ragged(); f.buffers[1][0] = 17 }, false, "malformed record batch: the 16-byte offsets buffer at offset 17 is out of range for a body of 32"},
		{"more items than bytes", func(f *forged) { *f = ragged(); f.nodes[1][0] = 5 }, false, "malformed record batch: a buffer of 16 bytes is too small for 5 values of 4 bytes"},
		{"lists of two types", func(f *forged) {
			*f = ragged()
			f.fields[0].children = append(f.fields[0].children, intOf("item", 32, true))
		}, false, "malformed schema: list type has 2 child fields"},
		{"lists of lists of different lengths", func(f *forged) {
			*f = ragged()
			f.fields[0].children[0] = fieldOf{name: "item", kind: typeList, children: []fieldOf{intOf("item", 32, true)}}
			f.rows, f.nodes = 1, [][2]int64{{1, 0}, {2, 0}, {3, 0}}
			f.buffers = [][2]int64{{0, 0}, {0, 8}, {0, 0}, {8, 12}, {0, 0}, {20, 12}}
			f.body = int32s(0, 2, 0, 1, 3, 7, 8, 9)
		}, true, `column "x": unsupported: nested lists must have the same length`},
		{"lists of pairs of text", func(f *forged) {
			*f = ragged()
			f.fields[0].children[0] = listsOf(2, fieldOf{name: "item", kind: typeUTF8})
		}, true, `type list of fixed_size_list[2] of utf8 is unsupported`},
		{"another body", func(f *forged) { f.bodyLength = 40 }, false, "malformed record batch: the body has 40 bytes, but the footer declares 32"},
		{"a dictionary instead of a record batch", func(f *forged) { f.kind = 4 }, false, "malformed Arrow file: expected a record batch, but got message type 4"},
		{"a batch before the file", func(f *forged) {
			f.block = func(_ int64, m int32, b int64) (int64, int32, int64) { return -8, m, b }
		}, false, "malformed Arrow footer: record batch 0 (offset -8"},
		{"a batch after the end of the file", func(f *forged) {
			f.block = func(_ int64, m int32, b int64) (int64, int32, int64) { return math.MaxInt64, m, b }
		}, false, "malformed Arrow footer: record batch 0"},
		{"metadata of a negative length", func(f *forged) {
			f.block = func(o int64, _ int32, b int64) (int64, int32, int64) { return o, -8, b }
		}, false, "malformed Arrow footer: record batch 0"},
		{"metadata too short", func(f *forged) {
			f.block = func(o int64, _ int32, b int64) (int64, int32, int64) { return o, 16, b }
		}, false, "(8 bytes available)"},
		{"a batch twice", func(f *forged) { f.again = 1 }, false, "malformed Arrow footer: record batches 0 to 1 overlap"},
		{"a body beyond the footer", func(f *forged) {
			f.block = func(o int64, m int32, b int64) (int64, int32, int64) { return o, m, b + 1 }
		}, false, "malformed Arrow footer: record batch 0"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			forged := sample()
			tt.change(&forged)
			name := write(t, forged.bytes())
			err := func() error {
				f, err := Open(t.Context(), name, nil)
				if err != nil {
					return err
				}
				defer f.Close()
				columns, err := f.Columns([]string{"x"})
				if err != nil {
					return err
				}
				_, _, err = f.Values(0, columns)
				return err
			}()
			if err == nil || !strings.Contains(err.Error(), tt.want) || errors.Is(err, ErrUnsupported) != tt.unsupported {
				t.Errorf("%v, want one with %q, unsupported %v", err, tt.want, tt.unsupported)
			}
			if err != nil && strings.Count(err.Error(), name) != 1 {
				t.Errorf("%v: doesn't name its file once", err)
			}
		})
	}
}

func TestNoFile(t *testing.T) {
	dir := t.TempDir()
	whole := sample().bytes()
	for name, c := range map[string]struct {
		content []byte
		want    string
	}{
		"is empty":      {nil, "the file is empty"},
		"is short text": {[]byte("text"), "not an Arrow IPC file: expected ARROW1"},
		"is text":       {[]byte("an Arrow file of another kind, which is rather long"), "not an Arrow IPC file: expected ARROW1"},
		"has 3 bytes":   {whole[:3], "truncated Arrow file: no footer at the end of the file (3 bytes)"},
		"has 8 bytes":   {whole[:8], "truncated Arrow file: no footer at the end of the file (8 bytes)"},
		"is magic":      {[]byte("ARROW1ARROW1"), "truncated Arrow file: no footer at the end of the file (12 bytes)"},
		"is cut":        {whole[:len(whole)-8], "truncated Arrow "},
		"has no end":    {append(append([]byte{}, whole...), 0), "truncated Arrow "},
		"has no footer": {seal([]byte("ARROW1\x00\x00"), nil), "malformed Arrow footer: length 0 is out of range"},
	} {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, c.content, 0o666); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(t.Context(), file, nil); err == nil || !strings.HasPrefix(err.Error(), "shards: "+file+": ") || !strings.Contains(err.Error(), c.want) {
			t.Errorf("a file that %s: %v, want %s", name, err, c.want)
		}
	}
	if _, err := Open(t.Context(), dir, nil); err == nil || !strings.Contains(err.Error(), "is not a regular file") {
		t.Errorf("a directory: %v", err)
	}
	if _, err := Open(t.Context(), filepath.Join(dir, "none"), nil); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("no file: %v", err)
	}
}

// Tables in a flatbuffer can form a cycle. Arrow's reader follows it until the
// stack overflows.
func TestCycle(t *testing.T) {
	f := sample()
	f.fields = []fieldOf{listsOf(1, intOf("x", 64, true))}
	f.footer = func(footer []byte) {
		top := rootTable(footer).table(6)
		_, at := top.tables(6)
		list := at(0)
		slot := list.Vector(flatbuffers.UOffsetT(list.Offset(slotChildren)))
		binary.LittleEndian.PutUint32(footer[slot:], uint32(list.Pos)-uint32(slot))
	}
	if _, err := Open(t.Context(), write(t, f.bytes()), nil); err == nil || !strings.Contains(err.Error(), "type is nested too deeply") && !strings.Contains(err.Error(), "nested lists") {
		t.Errorf("%v", err)
	}
}

// A malicious file can't make the reader allocate much more than its own size.
func TestAllocated(t *testing.T) {
	b := flatbuffers.NewBuilder(0)
	name := b.CreateString(strings.Repeat("n", 50_000))
	b.StartObject(7)
	b.PrependUOffsetTSlot(0, name, 0)
	b.PrependByteSlot(2, 13, 0)
	field := b.EndObject()
	all := make([]flatbuffers.UOffsetT, 2_000)
	for i := range all {
		all[i] = field // they share a name: copies would take 100 MB
	}
	many := vectorOf(b, all)
	b.StartObject(7)
	b.PrependByteSlot(2, 13, 0)
	b.PrependUOffsetTSlot(5, many, 0) // the same child many times
	wide := b.EndObject()
	for i := range all {
		all[i] = wide
	}
	wider := vectorOf(b, all)
	b.StartObject(7)
	b.PrependByteSlot(2, 13, 0)
	columns := vectorOf(b, slices.Repeat([]flatbuffers.UOffsetT{b.EndObject()}, 100_000))
	for name, fields := range map[string]flatbuffers.UOffsetT{"names": many, "children": wider, "columns": columns} {
		b.StartObject(4)
		b.PrependUOffsetTSlot(1, fields, 0)
		schema := b.EndObject()
		b.StartObject(5)
		b.PrependUOffsetTSlot(1, schema, 0)
		b.Finish(b.EndObject())
		file := write(t, seal([]byte("ARROW1\x00\x00"), b.FinishedBytes()))
		if grown := allocated(func() {
			if f, err := Open(t.Context(), file, nil); err == nil {
				f.Close()
				t.Errorf("%s: no error", name)
			}
		}); grown > 10<<20 {
			t.Errorf("%s: %d bytes allocated", name, grown)
		}
	}
}

func allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// If any bit of a file is flipped, reading fails or finds values within the file.
func TestBitFlips(t *testing.T) {
	f := sample()
	f.fields = []fieldOf{{name: "s", kind: 5}, listsOf(2, intOf("x", 32, true)), {name: "v", kind: typeUTF8View}}
	f.nodes = [][2]int64{{2, 0}, {2, 0}, {4, 0}, {2, 0}}
	f.buffers = [][2]int64{{0, 0}, {0, 12}, {12, 4}, {0, 0}, {0, 0}, {8, 16}, {0, 0}, {0, 32}, {0, 1}}
	f.variadic, f.body = []int64{1}, append(int32s(0, 1, 3, 0), int64s(8, 9)...)
	content := f.bytes()
	good := 0
	for bit := range 8 * len(content) {
		content[bit/8] ^= 1 << (bit % 8)
		if tryAll(content, "x", "s") == nil {
			good++
		}
		content[bit/8] ^= 1 << (bit % 8)
	}
	if good == 0 || good == 8*len(content) {
		t.Errorf("%d of %d changed files are good", good, 8*len(content))
	}
}

// Every truncation of a file fails.
func TestTruncated(t *testing.T) {
	content := sample().bytes()
	if err := tryAll(content, "x"); err != nil {
		t.Fatal(err)
	}
	for n := range content {
		if tryAll(content[:n:n], "x") == nil {
			t.Errorf("the first %d of %d bytes were read without an error", n, len(content))
		}
	}
}

// Rows can't have lists that aren't there, even if the values of those lists are.
func TestMissingInnerLists(t *testing.T) {
	f := ragged()
	f.fields[0].children = slices.Clone(f.fields)
	f.nodes = [][2]int64{{3, 0}, {2, 0}, {4, 0}}
	f.buffers = [][2]int64{{0, 0}, {0, 16}, {0, 0}, {16, 12}, {0, 0}, {32, 16}}
	f.body = int32s(0, 1, 1, 2, 0, 2, 4, 0, 6, 7, 8, 9)
	if err := tryAll(f.bytes(), "x"); err != nil {
		t.Fatal(err)
	}
	f.nodes[1][0] = 0
	if err := tryAll(f.bytes(), "x"); err == nil || !strings.Contains(err.Error(), "malformed") {
		t.Errorf("the error is %v", err)
	}
}

// Offsets needn't begin at 0. Lists of a fixed size below them then skip whole lists, and not single values.
func TestFixedSizeListsBelowAnOffset(t *testing.T) {
	pairs := listsOf(2, intOf("item", 32, true))
	f := sample()
	f.fields = []fieldOf{{name: "x", kind: typeList, children: []fieldOf{{name: "item", kind: typeList, children: []fieldOf{pairs}}}}}
	f.nodes = [][2]int64{{2, 0}, {2, 0}, {3, 0}, {6, 0}}
	f.buffers = [][2]int64{{0, 0}, {0, 12}, {0, 0}, {16, 12}, {0, 0}, {0, 0}, {32, 24}}
	f.body = slices.Concat(int32s(0, 1, 2, 0), int32s(1, 2, 3, 0), int32s(10, 11, 20, 21, 30, 31))
	file := open(t, write(t, f.bytes()))
	columns, err := file.Columns(nil)
	if err != nil {
		t.Fatal(err)
	}
	values, rows, err := file.Values(0, columns)
	if err != nil {
		t.Fatal(err)
	}
	want := [][]byte{int32s(20, 21), int32s(30, 31)}
	if got := rowsOf(values[0], columns[0].Field, rows); !reflect.DeepEqual(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

// tryAll reads a file from memory.
func tryAll(content []byte, names ...string) error {
	f := &File{Data: content}
	if err := Guard(func() error { return f.parse(f.newPageLoader(context.Background()), func(int) {}) }); err != nil {
		return err
	}
	columns, err := f.Columns(names)
	if err != nil {
		return err
	}
	for k := range f.Batches() {
		values, rows, err := f.Values(k, columns)
		if err != nil {
			return err
		}
		for i, c := range columns {
			if !c.Field.Ragged() {
				continue
			}
			if err := values[i].CheckRows(rows); err != nil {
				return err
			}
			rowsOf(values[i], c.Field, rows)
		}
	}
	return nil
}

// Reading a file that was truncated after Open is an error, not a crash.
func TestShrinks(t *testing.T) {
	content := sample()
	content.body = append(content.body, make([]byte, 1<<20)...)
	name := write(t, content.bytes())
	f := open(t, name)
	columns, err := f.Columns(nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Touch(); err != nil || !f.Intact() {
		t.Error(err)
	}
	want := "shards: " + name + ": the file was truncated while it was being read, or the storage failed"
	for _, size := range []int64{int64(len(f.Data)) - 1, 1 << 19, 4096, 0} {
		if err := os.Truncate(name, size); err != nil {
			t.Fatal(err)
		}
		if err := f.Touch(); err == nil || err.Error() != want {
			t.Errorf("cut to %d bytes: %v", size, err)
		}
	}
	if _, _, err := f.Values(0, columns); err == nil || !strings.HasSuffix(err.Error(), "record batch 0: the file was truncated while it was being read, or the storage failed") {
		t.Error(err)
	}
}

// Guard returns errors as they are, and panics as errors.
func TestGuard(t *testing.T) {
	cause := errors.New("cause")
	if err := Guard(func() error { return cause }); err != cause {
		t.Error(err)
	}
	if err := Guard(func() error { panic("boom") }); err == nil || err.Error() != "malformed Arrow data: boom" {
		t.Error(err)
	}
}
