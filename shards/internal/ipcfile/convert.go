package ipcfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/value"
)

// Converted describes values that aren't stored as batches have them: booleans,
// which are bits in a file, packed columns, and nulls, which a value replaces.
type Converted struct {
	bits   bool
	first  int    // the first bit
	stride int    // the size of packed rows, or 0
	offset int    // of the column in a packed row
	fill   []byte // replaces nulls
	nulls  []mask // of values, or of lists of them
	absent []mask // of the rows of a ragged column

	inFolder bool     // see Values.InFolder
	whole    AddRow   // see Values.AddWhole
	nested   [][]byte // the buffers that whole reads
}

// mask is a validity bitmap: a bit is 0 if a value is null.
type mask struct {
	bits   []byte
	first  int
	size   int  // how many of the column's numbers each bit stands for
	inner  bool // whether it belongs to a field or to items, and not to the top-level column
	ofRows bool // whether no list is around it
}

func (m mask) null(i int) bool {
	i += m.first
	return m.bits[i>>3]>>(i&7)&1 == 0
}

// convert returns v.Converted, which it makes if needed.
func (v *Values) convert() *Converted {
	if v.Converted == nil {
		v.Converted = &Converted{}
	}
	return v.Converted
}

// emptyRow reports whether a row of a ragged column is null, or is read by AddWhole.
func (c *Converted) emptyRow(i int) bool {
	for _, m := range c.absent {
		if m.null(i) {
			return true
		}
	}
	return c.whole != nil
}

// Null reports whether a row is null. A row of a column that isn't ragged has the given
// number of values.
func (v *Values) Null(row, values int) bool {
	c := v.Converted
	if c == nil {
		return false
	}
	for _, m := range c.nulls {
		if m.size == values && m.null(row) {
			return true
		}
	}
	return c.emptyRow(row)
}

// NullWithin reports whether a row has nulls without being null itself. It has the given
// number of values, or each of its items has if the column is ragged.
func (v *Values) NullWithin(row, values int) bool {
	c := v.Converted
	if c == nil || c.nulls == nil {
		return false
	}
	begin, end := row, row+1
	if v.ragged() {
		begin, end, _ = v.Row(row)
	} else if v.Null(row, values) {
		return false
	}
	for _, m := range c.nulls {
		for i := begin * values / m.size; i < end*values/m.size; i++ {
			if m.null(i) {
				return true
			}
		}
	}
	return false
}

// NullsIn returns the nulls within a row, or nil if there are none. The arguments are those of
// NullWithin.
func (v *Values) NullsIn(row, values int) value.Nulls {
	if !v.NullWithin(row, values) {
		return nil
	}
	if v.ragged() {
		row, _, _ = v.Row(row)
	}
	return func(first, n int) bool {
		return slices.ContainsFunc(v.Converted.nulls, func(m mask) bool { return m.size == n && m.null((row*values+first)/n) })
	}
}

// OnlyPath reports whether a null row of images is a struct without bytes, and not a null struct.
func (v *Values) OnlyPath(row int) bool {
	return !slices.ContainsFunc(v.Converted.absent, func(m mask) bool { return !m.inner && m.null(row) })
}

// Stored returns the bytes in the file of the rows, or items, from begin to end.
// Each has size bytes in a batch.
func (v *Values) Stored(begin, end, size int) []byte {
	if c := v.Converted; c != nil && c.bits {
		return v.Data[(c.first+begin*size)/8 : (c.first+end*size+7)/8]
	} else if c != nil && c.stride > 0 {
		if v.length > 0 {
			begin, end = begin/v.length, (end+v.length-1)/v.length
		}
		return v.Data[begin*c.stride : end*c.stride]
	} else if v.InFolder() {
		return nil
	}
	return v.Data[begin*size : end*size]
}

// Copy copies the rows, or items, from begin to end as batches have them. Each has
// size bytes there.
func (v *Values) Copy(dst []byte, begin, end, size int) {
	dst = dst[:(end-begin)*size]
	switch c := v.Converted; {
	case c != nil && c.bits:
		at := c.first + begin*size
		for i := range dst {
			dst[i] = v.Data[(at+i)>>3] >> ((at + i) & 7) & 1
		}
	case c != nil && c.stride > 0 && v.length > 0: // the items are the first of one row
		copy(dst, v.Data[begin/v.length*c.stride+c.offset:])
	case c != nil && c.stride > 0:
		for i := range end - begin {
			copy(dst[i*size:(i+1)*size], v.Data[(begin+i)*c.stride+c.offset:])
		}
	default:
		copy(dst, v.Data[begin*size:end*size])
	}
	v.ReplaceNulls(dst, begin, size)
}

// ReplaceNulls replaces the nulls in a copy of rows, or items, from begin on. Each has
// size bytes.
func (v *Values) ReplaceNulls(dst []byte, begin, size int) {
	c := v.Converted
	if c == nil {
		return
	}
	for _, m := range c.nulls {
		bytes := m.size * len(c.fill)
		for i := range len(dst) / bytes {
			if m.null(begin*size/bytes + i) {
				for part := dst[i*bytes : (i+1)*bytes]; len(part) > 0; {
					part = part[copy(part, c.fill):]
				}
			}
		}
	}
}

// NullError is the error for a null without a value to replace it.
type NullError struct {
	Row     int // counted in the record batch, or -1 if it is unknown
	Nulls   int64
	Image   bool     // whether the column has image files
	Archive bool     // whether the rows are samples of a tar archive
	All     []string // all columns with such nulls, and how many each has
	Misfit  error    // why a value that the user has given isn't used
}

// Error gives the null's location and says how to handle it.
func (e *NullError) Error() string {
	where := ""
	if e.Row >= 0 {
		where = fmt.Sprintf(", the first in row %d", e.Row)
	}
	plural := "s"
	if e.Nulls == 1 {
		plural = ""
	}
	advice := "remove these rows, or set Options.Fill to a single fill value or to one value per column"
	if e.Image {
		advice = "remove these rows, or if the images are stored as separate files, call save_to_disk to embed them"
	}
	if e.Archive {
		advice = "to skip samples with a missing file, set Options.SkipBad, or drop them in a stream's transform"
		if !e.Image {
			advice += "; to keep them, set Options.Fill"
		}
	}
	if e.Misfit != nil {
		advice = e.Misfit.Error() + "; set a separate fill value for this column"
	}
	if len(e.All) > 1 || len(e.All) == 1 && !e.Image {
		const most = 100
		columns := strings.Join(e.All[:min(len(e.All), most)], ", ")
		if len(e.All) > most {
			columns += fmt.Sprintf(" and %d more", len(e.All)-most)
		}
		advice = "values are missing in " + columns + "; " + advice
	}
	return fmt.Sprintf("found %d null%s%s; %s", e.Nulls, plural, where, advice)
}

// Unwrap returns ErrUnsupported.
func (e *NullError) Unwrap() error { return ErrUnsupported }

// nulls returns the validity bitmap of n values from first on. They belong to the
// given number of rows, or to the items of v if that is ragged. If the column has no
// Fill, a null is an error.
func (c Column) nulls(r record, buffer int, first, n, missing int64, v *Values) (m mask, err error) {
	bits, err := r.buffer(buffer, "validity")
	if err != nil {
		return m, err
	}
	if len(bits) == 0 && c.Fill == nil {
		return m, &NullError{Row: -1, Nulls: missing, Image: c.Kind == Image}
	}
	if first+n > 8*int64(len(bits)) {
		return m, fmt.Errorf("malformed record batch: a validity bitmap of %d bytes is too small for %d values", len(bits), first+n)
	}
	m = mask{bits: bits, first: int(first), size: 1}
	if c.Fill != nil {
		return m, nil
	}
	for i := range int(n) {
		if !m.null(i) {
			continue
		}
		if v.offsets == nil {
			return m, &NullError{Row: i / int(n/r.rows), Nulls: missing, Image: c.Kind == Image}
		}
		item := i / int(n/int64(v.items))
		for row := range int(r.rows) {
			if begin, end, ok := v.Row(row); ok && begin <= item && item < end {
				return m, &NullError{Row: row, Nulls: missing, Image: c.Kind == Image}
			}
		}
	}
	return mask{}, nil // the nulls belong to no row
}

// offsetsOf returns a function that returns offset i.
func offsetsOf(offsets []byte, width int) func(i int64) int64 {
	return func(i int64) int64 {
		if width == 4 {
			return int64(binary.NativeEndian.Uint32(offsets[4*i:]))
		}
		return int64(binary.NativeEndian.Uint64(offsets[8*i:]))
	}
}

// measure sets the size of n lists, from first on, if it is unknown. It fails if the
// lists have another size.
func (l *level) measure(offsets []byte, width int, first, n int64) error {
	if n > 0 {
		mmap.WillNeed(offsets[int(first)*width : int(first+n+1)*width])
	}
	at := offsetsOf(offsets, width)
	for i := first; i < first+n; i++ {
		size := at(i+1) - at(i)
		if l.size == 0 && 0 < size && size <= math.MaxInt32 {
			l.size = int(size)
		}
		if size != int64(l.size) || size == 0 {
			return fault.Optionf("%w: nested lists must have the same length; "+
				"pad them, or select other columns with Options.Columns", ErrEncoding)
		}
	}
	return nil
}

// tensors returns the first value of n lists that all have the given size. The
// lists are those from first on.
func tensors(offsets []byte, width int, first, n, size int64) (int64, error) {
	if n == 0 {
		return 0, nil
	}
	at := offsetsOf(offsets, width)
	begin, end := at(first), at(first+n)
	if begin < 0 || end < begin || (end-begin)/size != n || (end-begin)%size != 0 {
		return 0, errors.New("malformed tensor column: rows differ in shape or are null; write all tensors with the same shape")
	}
	return begin, nil
}

// setBits checks a column of booleans with length bits. The first
// row begins at bit first.
func (v *Values) setBits(first, length int64) error {
	if length > 8*int64(len(v.Data)) {
		return fmt.Errorf("malformed record batch: a buffer of %d bytes is too small for %d booleans", len(v.Data), length)
	}
	c := v.convert()
	c.bits, c.first = true, int(first)
	return nil
}
