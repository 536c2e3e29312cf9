package batch_test

import (
	"encoding/binary"
	"encoding/json"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
)

func TestLayoutSizeAndColumnOffsets(t *testing.T) {
	for _, tt := range []struct {
		fields  []batch.Field
		rows    int
		offsets []int
		size    int
	}{
		{nil, 3, nil, 0},
		{[]batch.Field{{"x", batch.Uint8, nil}}, 0, []int{0}, 0},
		{[]batch.Field{{"x", batch.Uint8, nil}}, 1, []int{0}, 64},
		{[]batch.Field{{"x", batch.Uint8, nil}}, 64, []int{0}, 64},
		{[]batch.Field{{"x", batch.Uint8, nil}}, 65, []int{0}, 128},
		{[]batch.Field{{"image", batch.Uint8, []int{28, 28}}, {"label", batch.Int64, nil}}, 3, []int{0, 2368}, 2432},
		{[]batch.Field{{"a", batch.Float16, []int{3}}, {"b", batch.Float64, []int{2, 2}}, {"c", batch.Int32, nil}}, 5, []int{0, 64, 256}, 320},
		{[]batch.Field{{"none", batch.Float32, []int{4, 0}}, {"b", batch.Int8, nil}}, 2, []int{0, 0}, 64},
	} {
		l, err := batch.NewLayout(tt.fields, tt.rows)
		if err != nil {
			t.Errorf("%v: %v", tt.fields, err)
			continue
		}
		if l.Rows() != tt.rows || l.Size() != tt.size || !reflect.DeepEqual(l.Fields(), tt.fields) {
			t.Errorf("%v: %d rows, %d bytes, want %d, %d", l.Fields(), l.Rows(), l.Size(), tt.rows, tt.size)
		}
		slab := make([]byte, l.Size())
		for i, f := range tt.fields {
			c := l.At(slab, i)
			if !c.Equal(f) || c.Rows != tt.rows || len(c.Data) != tt.rows*f.RowBytes() || cap(c.Data) != len(c.Data) {
				t.Errorf("column %d of %v is %v with %d rows, %d bytes, room for %d", i, tt.fields, c.Field, c.Rows, len(c.Data), cap(c.Data))
			}
			if len(c.Data) > 0 && &c.Data[0] != &slab[tt.offsets[i]] {
				t.Errorf("column %v of %v is not at offset %d", c.Field, tt.fields, tt.offsets[i])
			}
			if at, g := l.Offset(f.Name); !g.Equal(f) || len(c.Data) > 0 && &slab[at] != &c.Data[0] {
				t.Errorf("Offset(%v) = %d, %v", f, at, g)
			}
			if named := l.Column(slab, f.Name); !reflect.DeepEqual(named, c) {
				t.Errorf("Column(%s) = %v, want %v", f.Name, named, c)
			}
		}
	}
}

// A ragged column is laid out as an array of row offsets, followed by the concatenated values of all rows.
func TestRaggedLayout(t *testing.T) {
	fields := []batch.Field{{"tokens", batch.Int32, []int{-1}}, {"id", batch.Int64, nil}, {"boxes", batch.Float32, []int{-1, 2, 2}}, {"none", batch.Uint8, []int{-1}}}
	l, err := batch.NewLayout(fields, 17, 40, 3)
	if err != nil {
		t.Fatal(err)
	}
	if want := 128 + 192 + 192 + 128 + 64 + 128; l.Size() != want {
		t.Errorf("Size() = %d, want %d", l.Size(), want)
	}
	slab := make([]byte, l.Size())
	for i, want := range []struct{ offsets, items, begin, bytes int }{{0, 40, 128, 160}, {-1, 0, 320, 136}, {512, 3, 640, 48}, {704, 0, 832, 0}} {
		c := l.At(slab, i)
		if at, _ := l.Offset(c.Name); at != want.begin || len(c.Data) != want.bytes || cap(c.Data) != len(c.Data) || want.bytes > 0 && &c.Data[0] != &slab[at] {
			t.Errorf("%v: %d bytes at offset %d, want %+v", c.Field, len(c.Data), at, want)
		}
		if want.offsets < 0 {
			if c.Offsets != nil {
				t.Errorf("%v has offsets", c.Field)
			}
			checkPanics(t, "batch: column id int64 has no offsets", func() { l.Offsets(c.Name) })
			continue
		}
		if at, items := l.Offsets(c.Name); at != want.offsets || items != want.items || len(c.Offsets) != 18 {
			t.Errorf("%v: %d offsets at %d for %d items, want %+v", c.Field, len(c.Offsets), at, items, want)
		}
		c.Offsets[17] = 1 << 24
		if slab[want.offsets+4*17+3] != 1 && slab[want.offsets+4*17] != 1 {
			t.Errorf("%v: the offsets are not at byte %d", c.Field, want.offsets)
		}
	}
}

func TestColumnRow(t *testing.T) {
	column := func(f batch.Field, rows int, items ...int) batch.Column {
		l, err := batch.NewLayout([]batch.Field{f}, rows, items...)
		if err != nil {
			t.Fatal(err)
		}
		c := l.At(make([]byte, l.Size()), 0)
		for i := range c.Data {
			c.Data[i] = byte(i)
		}
		return c
	}
	ragged := column(batch.Field{Name: "x", Type: batch.Uint8, Shape: []int{-1, 2}}, 3, 5)
	copy(ragged.Offsets, []int32{0, 3, 3, 5})
	for _, tt := range []struct {
		row  batch.Column
		text string
		rows int
		data []byte
	}{
		{column(batch.Field{Name: "x", Type: batch.Uint8}, 3).Row(2), "x uint8", 1, []byte{2}},
		{column(batch.Field{Name: "x", Type: batch.Int16}, 3).Row(1), "x int16", 1, []byte{2, 3}},
		{column(batch.Field{Name: "x", Type: batch.Uint8, Shape: []int{2, 3}}, 3).Row(1), "x uint8[3]", 2, []byte{6, 7, 8, 9, 10, 11}},
		{column(batch.Field{Name: "x", Type: batch.Uint8, Shape: []int{2, 3}}, 3).Row(1).Row(1), "x uint8", 3, []byte{9, 10, 11}},
		{ragged.Row(0), "x uint8[2]", 3, []byte{0, 1, 2, 3, 4, 5}},
		{ragged.Row(1), "x uint8[2]", 0, []byte{}},
		{ragged.Row(2), "x uint8[2]", 2, []byte{6, 7, 8, 9}},
		{ragged.Row(2).Row(1), "x uint8", 2, []byte{8, 9}},
	} {
		if tt.row.Field.String() != tt.text || tt.row.Rows != tt.rows || !slices.Equal(tt.row.Data, tt.data) || cap(tt.row.Data) != len(tt.data) || tt.row.Offsets != nil {
			t.Errorf("%+v, want %s of %d rows, %v", tt.row, tt.text, tt.rows, tt.data)
		}
	}
	checkPanics(t, "out of range", func() { ragged.Row(3) })
}

func TestLayoutErrors(t *testing.T) {
	ragged := batch.Field{Name: "x", Type: batch.Int16, Shape: []int{-1}}
	for _, tt := range []struct {
		items []int
		rows  int
		want  string
	}{
		{[]int{-1}, 1, "batch: column x: the total number of list items in the batch (-1) is out of range"},
		{[]int{math.MaxInt32 + 1}, 1, "batch: column x: the total number of list items in the batch (2147483648) is out of range [0, 2147483647]; use a smaller batch size"},
		{[]int{1, 2}, 1, "batch: too many item counts passed to NewLayout (1 extra)"},
		{[]int{1}, math.MaxInt, "batch: column x is too large to allocate (1 items of 2 bytes each)"},
	} {
		if l, err := batch.NewLayout([]batch.Field{ragged}, tt.rows, tt.items...); err == nil || !strings.HasPrefix(err.Error(), tt.want) || l.Size() != 0 {
			t.Errorf("%d rows, items %v: error %v, want %q", tt.rows, tt.items, err, tt.want)
		}
	}
	for _, tt := range []struct {
		fields []batch.Field
		rows   int
		want   string
	}{
		{[]batch.Field{{"x", batch.Uint8, []int{-2}}}, 1, "batch: column x: invalid shape [-2]: a dimension is negative or too large"},
		{[]batch.Field{{"x", batch.Uint8, []int{-1, -1}}}, 1, "batch: column x: invalid shape [-1 -1]: a dimension is negative or too large"},
		{[]batch.Field{{"x", batch.Uint8, nil}}, -1, "batch: invalid row count -1: must not be negative"},
		{[]batch.Field{{"", batch.Uint8, nil}}, 1, "batch: column name must not be empty"},
		{[]batch.Field{{"x", 0, nil}}, 1, "batch: column x has a missing or invalid type"},
		{[]batch.Field{{"x", 99, nil}}, 1, "batch: column x has a missing or invalid type"},
		{[]batch.Field{{"x", batch.Uint8, []int{2, -1}}}, 1, "batch: column x: invalid shape [2 -1]: a dimension is negative or too large"},
		{[]batch.Field{{"x", batch.Int64, []int{math.MaxInt / 4}}}, 1, "batch: column x: invalid shape"},
		{[]batch.Field{{"x", batch.Int8, []int{1 << 32, 1 << 32}}}, 1, "batch: column x: invalid shape"},
		{[]batch.Field{{"x", batch.Int8, []int{1 << 32}}}, 1 << 32, "batch: column x is too large to allocate (4294967296 rows of 4294967296 bytes each)"},
		{[]batch.Field{{"x", batch.Int8, nil}}, math.MaxInt, "batch: column x is too large to allocate"},
		{[]batch.Field{{"x", batch.Int8, nil}, {"y", batch.Int8, nil}}, math.MaxInt/2 + 1, "batch: column y is too large to allocate"},
		{[]batch.Field{{"x", batch.Int8, nil}, {"y", batch.Int8, nil}, {"x", batch.Int32, nil}}, 1, "batch: duplicate column name x"},
	} {
		l, err := batch.NewLayout(tt.fields, tt.rows)
		if err == nil || !strings.HasPrefix(err.Error(), tt.want) {
			t.Errorf("%v, %d rows: error %v, want %q", tt.fields, tt.rows, err, tt.want)
		}
		if l.Size() != 0 || l.Rows() != 0 || l.Fields() != nil {
			t.Errorf("%v, %d rows: NewLayout returns a layout and an error", tt.fields, tt.rows)
		}
	}
}

// FuzzLayout checks that the columns of any valid layout fit in the buffer without overlapping, and that the buffer
// size is a multiple of Align.
func FuzzLayout(f *testing.F) {
	f.Add(3, uint8(batch.Uint8), 28, 28, uint8(batch.Int64), 1, 1)
	f.Add(math.MaxInt, uint8(batch.Int8), 1, 1, uint8(batch.Int8), 1, 1)
	f.Add(math.MaxInt-66, uint8(batch.Int8), 1, 1, uint8(batch.Int8), 1, 1)
	f.Add(17, uint8(batch.Int8), -1, 3, uint8(batch.Float32), -1, 1)
	f.Add(1<<31, uint8(batch.Float64), 1<<16, 1<<16, uint8(0), -1, 0)
	f.Fuzz(func(t *testing.T, rows int, type0 uint8, a, b int, type1 uint8, c, d int) {
		fields := []batch.Field{{"x", batch.Type(type0), []int{a, b}}, {"y", batch.Type(type1), []int{c, d}}}
		l, err := batch.NewLayout(fields, rows)
		if err != nil || l.Size() > 1<<20 {
			return
		}
		slab := make([]byte, l.Size())
		for i := range fields {
			for k := range l.At(slab, i).Data {
				l.At(slab, i).Data[k]++
			}
		}
		used, spare := rows*(fields[0].RowBytes()+fields[1].RowBytes()), 2
		for i, f := range fields {
			if f.Ragged() {
				used, spare = used+4*(rows+1), spare+1
				for k := range l.At(slab, i).Offsets {
					l.At(slab, i).Offsets[k] += 0x01010101
				}
			}
		}
		if n := len(slab) - used; n < 0 || n >= spare*batch.Align || len(slab)%batch.Align != 0 {
			t.Errorf("%d bytes for columns of %d", len(slab), used)
		}
		if i := slices.IndexFunc(slab, func(b byte) bool { return b > 1 }); i >= 0 {
			t.Errorf("byte %d belongs to two columns", i)
		}
	})
}

func TestUnknownColumnNamePanics(t *testing.T) {
	l, err := batch.NewLayout([]batch.Field{{"image", batch.Uint8, []int{2, 2}}}, 1)
	if err != nil {
		t.Fatal(err)
	}
	checkPanics(t, `batch: column "label" not found; available columns: [image uint8[2 2]]`, func() { l.Column(make([]byte, l.Size()), "label") })
}

func TestFieldSizeEncodingAndEquality(t *testing.T) {
	for _, tt := range []struct {
		batch.Field
		values, bytes int
		text, json    string
	}{
		{batch.Field{Name: "label", Type: batch.Int64}, 1, 8, "label int64", `{"name":"label","type":"int64"}`},
		{batch.Field{Name: "image", Type: batch.Uint8, Shape: []int{28, 28}}, 784, 784, "image uint8[28 28]", `{"name":"image","type":"uint8","shape":[28,28]}`},
		{batch.Field{Name: "w", Type: batch.Float16, Shape: []int{3, 0}}, 0, 0, "w float16[3 0]", `{"name":"w","type":"float16","shape":[3,0]}`},
		{batch.Field{Name: "t", Type: batch.Int32, Shape: []int{-1, 3}}, 0, 0, "t int32[-1 3]", `{"name":"t","type":"int32","shape":[-1,3]}`},
	} {
		if tt.Values() != tt.values || tt.RowBytes() != tt.bytes || tt.String() != tt.text {
			t.Errorf("%v: %d values, %d bytes, want %s, %d, %d", tt.Field, tt.Values(), tt.RowBytes(), tt.text, tt.values, tt.bytes)
		}
		text, err := json.Marshal(tt.Field)
		if err != nil || string(text) != tt.json {
			t.Errorf("%v in JSON: %s, error %v", tt.Field, text, err)
		}
		var back batch.Field
		if err := json.Unmarshal(text, &back); err != nil || !back.Equal(tt.Field) {
			t.Errorf("%s read back: %v, error %v", text, back, err)
		}
	}
	f := batch.Field{Name: "x", Type: batch.Int8, Shape: []int{2}}
	for _, g := range []batch.Field{{"y", batch.Int8, []int{2}}, {"x", batch.Uint8, []int{2}}, {"x", batch.Int8, []int{3}}, {"x", batch.Int8, nil}} {
		if f.Equal(g) {
			t.Errorf("%v equals %v", f, g)
		}
	}
}

func TestTypeSizeAndTextEncoding(t *testing.T) {
	names := "int8 int16 int32 int64 uint8 uint16 uint32 uint64 float16 float32 float64"
	sizes := []int{1, 2, 4, 8, 1, 2, 4, 8, 2, 4, 8}
	for i, name := range strings.Fields(names) {
		var typ batch.Type
		if err := typ.UnmarshalText([]byte(name)); err != nil {
			t.Error(err)
		}
		text, err := typ.MarshalText()
		if typ != batch.Type(i+1) || typ.Size() != sizes[i] || typ.String() != name || string(text) != name || err != nil {
			t.Errorf("%s is read as %v of %d bytes and written as %s, error %v", name, typ, typ.Size(), text, err)
		}
	}
	for _, bad := range []batch.Type{0, batch.Float64 + 1, 255} {
		if _, err := bad.MarshalText(); err == nil || bad.Size() != 0 {
			t.Errorf("%v has the size %d and is written without an error", bad, bad.Size())
		}
	}
	for _, bad := range []string{"", "int", "Int8", "bool"} {
		typ := batch.Int8
		if err := typ.UnmarshalText([]byte(bad)); err == nil || typ != batch.Int8 {
			t.Errorf("%q is read as %v, error %v", bad, typ, err)
		}
	}
}

func TestViewSupportsAllElementTypes(t *testing.T) {
	checkView[int8](t, batch.Int8, -1, 2)
	checkView[int16](t, batch.Int16, -300, 2)
	checkView[int32](t, batch.Int32, -1<<30, 2)
	checkView[int64](t, batch.Int64, -1<<60, 2)
	checkView[uint8](t, batch.Uint8, 255, 2)
	checkView[uint16](t, batch.Uint16, 65535, 2)
	checkView[uint16](t, batch.Float16, 0x3c00, 2)
	checkView[uint32](t, batch.Uint32, 1<<31, 2)
	checkView[uint64](t, batch.Uint64, 1<<63, 2)
	checkView[float32](t, batch.Float32, -1.5, 2)
	checkView[float64](t, batch.Float64, 1e300, 2)
}

// checkView encodes values with encoding/binary and checks that View returns them without copying, and panics on a
// type mismatch.
func checkView[T batch.Element](t *testing.T, typ batch.Type, values ...T) {
	data := make([]byte, 64)
	n, err := binary.Encode(data, binary.NativeEndian, values)
	if err != nil {
		t.Fatal(err)
	}
	c := batch.Column{Field: batch.Field{Name: "x", Type: typ}, Rows: len(values), Data: data[:n]}
	got := batch.View[T](c)
	if !slices.Equal(got, values) || n != len(values)*typ.Size() {
		t.Errorf("%v: viewed as %v, want %v", typ, got, values)
	}
	if batch.TypeOf[T]() != typ && typ != batch.Float16 {
		t.Errorf("TypeOf is %v, want %v", batch.TypeOf[T](), typ)
	}
	got[0] = values[1] // changes data, unless got is a copy
	if n, err := binary.Encode(data[32:], binary.NativeEndian, values[1]); err != nil || !slices.Equal(data[:n], data[32:32+n]) {
		t.Errorf("%v: the view is a copy", typ)
	}
	c.Data = nil
	if got := batch.View[T](c); got != nil {
		t.Errorf("%v: no rows are viewed as %v", typ, got)
	}
	c.Data, c.Type = data[:n], 0
	checkPanics(t, "batch: cannot view column x Type(0) as type "+batch.TypeOf[T]().String(), func() { batch.View[T](c) })
}

func TestViewPanicsOnWrongTypeOrAlignment(t *testing.T) {
	data := make([]byte, 64)
	column := func(typ batch.Type, data []byte) batch.Column {
		return batch.Column{Field: batch.Field{Name: "x", Type: typ}, Data: data}
	}
	checkPanics(t, "batch: cannot view column x uint8 as type float32", func() { batch.View[float32](column(batch.Uint8, data)) })
	checkPanics(t, "batch: cannot view column x float16 as type int16", func() { batch.View[int16](column(batch.Float16, data)) })
	checkPanics(t, "batch: cannot view column x uint16 as type uint8", func() { batch.View[uint8](column(batch.Uint16, data)) })
	odd := data[1:9] // misaligned, because data is aligned
	checkPanics(t, "batch: column x uint64 is not aligned to 8 bytes", func() { batch.View[uint64](column(batch.Uint64, odd)) })
	if got := batch.View[uint8](column(batch.Uint8, odd)); len(got) != 8 {
		t.Errorf("unaligned bytes: %v", got)
	}
}

func TestAppendReadsUnalignedValues(t *testing.T) {
	c := batch.Values("x", []float32{1.5, 2})
	c.Data = append(make([]byte, 1, 64), c.Data...)[1:]
	if got := batch.Append[float64](nil, c); !slices.Equal(got, []float64{1.5, 2}) {
		t.Errorf("Append = %v, want [1.5 2]", got)
	}
}
