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

// Conversion describes how to read a column that cannot be copied into a batch byte for byte. Examples are booleans
// (stored as bits), packed columns (interleaved row by row), and columns whose nulls must be replaced.
type Converted struct {
	bits   bool
	first  int    // index of the first value's bit, if isBitmap is set
	stride int    // size of a packed row in bytes, or 0 if the column is not packed
	offset int    // byte offset of the column within a packed row
	fill   []byte // the value that replaces nulls
	nulls  []mask // bitmaps that mark null values and null lists
	absent []mask // bitmaps that mark the null rows of a ragged column

	inFolder bool     // whether each row refers to a separate file; see Values.InFolder
	whole    AddRow   // encodes one row of a nested column; see Values.AppendNested
	nested   [][]byte // the Arrow buffers that appendRow reads
}

// validityBitmap is an Arrow validity bitmap, in which a 0 bit marks a null.
type mask struct {
	bits   []byte
	first  int
	size   int  // number of scalar values that each bit covers
	inner  bool // whether the bitmap belongs to a child array, not the top-level one
	ofRows bool // whether there is one bit per row, because the array is not inside a list
}

func (m mask) null(i int) bool {
	i += m.first
	return m.bits[i>>3]>>(i&7)&1 == 0
}

// ensureConversion returns v.Conversion, allocating it if it is nil.
func (v *Values) convert() *Converted {
	if v.Converted == nil {
		v.Converted = &Converted{}
	}
	return v.Converted
}

// isEmptyRow reports whether row i of a ragged column must be treated as empty, either because it is null or because
// the column is read separately with AppendNested.
func (c *Converted) emptyRow(i int) bool {
	for _, m := range c.absent {
		if m.null(i) {
			return true
		}
	}
	return c.whole != nil
}

// IsNull reports whether the entire row is null. For a fixed-shape column, values is the number of scalar values per
// row.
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

// HasInnerNulls reports whether the row contains nulls without being null itself. values is the number of scalar
// values per row, or per list item if the column is ragged.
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

// InnerNulls returns a function that locates the nulls inside the row, or nil if there are none. The arguments are
// the same as for HasInnerNulls.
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

// HasOnlyPath reports whether a null row of an image column is a valid {bytes, path} struct whose bytes field is
// null, as opposed to a null struct.
func (v *Values) OnlyPath(row int) bool {
	return !slices.ContainsFunc(v.Converted.absent, func(m mask) bool { return !m.inner && m.null(row) })
}

// StoredBytes returns the unconverted file bytes for rows [begin, end), or for that range of list items if the column
// is ragged. size is the number of bytes that one row or item occupies in a batch.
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

// Copy copies rows [begin, end) to dst, converting them to the batch representation. For a ragged column, the range
// counts list items. size is the number of bytes per row or item in dst.
func (v *Values) Copy(dst []byte, begin, end, size int) {
	dst = dst[:(end-begin)*size]
	switch c := v.Converted; {
	case c != nil && c.bits:
		at := c.first + begin*size
		for i := range dst {
			dst[i] = v.Data[(at+i)>>3] >> ((at + i) & 7) & 1
		}
	case c != nil && c.stride > 0 && v.length > 0: // the range is a prefix of a single row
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

// ReplaceNulls overwrites the nulls in dst with the fill value. dst holds a copy of the rows (or list items) starting
// at index begin, each of which is size bytes long.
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

// NullError reports that a column contains nulls but has no fill value to replace them.
type NullError struct {
	Row     int // index of the first null row in the record batch, or -1 if unknown
	Nulls   int64
	Image   bool     // whether the column contains encoded images
	Archive bool     // whether the rows are samples of a tar archive
	All     []string // the name and null count of every affected column
	Misfit  error    // the reason why the user's fill value cannot be used, if any
}

// Error returns the location of the first null, and advice on handling it.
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

// readValidity returns the validity bitmap in the given buffer of r, for the n values starting at index first. If the
// column has no fill value, it instead returns a *NullError for the first row that contains a null. nullCount and the
// list offsets in v are only used to build that error.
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
	return mask{}, nil // no row refers to the null values
}

// offsetReader returns a function that decodes entry i of an Arrow offsets buffer. width is the size of an entry in
// bytes, either 4 or 8.
func offsetsOf(offsets []byte, width int) func(i int64) int64 {
	return func(i int64) int64 {
		if width == 4 {
			return int64(binary.NativeEndian.Uint32(offsets[4*i:]))
		}
		return int64(binary.NativeEndian.Uint64(offsets[8*i:]))
	}
}

// checkListLengths returns an error unless the n lists starting at index first all have length l.size. If l.size is
// still unknown, it is set from the first list. width is the size of one offset in bytes.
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

// tensorStart returns the index of the first value in the n lists starting at list index first. Each list is expected
// to contain size values, but only the total length is checked.
func tensors(offsets []byte, width int, first, n, size int64) (int64, error) {
	if n == 0 {
		return 0, nil
	}
	at := offsetsOf(offsets, width)
	begin, end := at(first), at(first+n)
	isValidRange := 0 <= begin && begin <= end
	hasExpectedLength := isValidRange && (end-begin)/size == n && (end-begin)%size == 0
	if !hasExpectedLength {
		return 0, errors.New("malformed tensor column: rows differ in shape or are null; write all tensors with the same shape")
	}
	return begin, nil
}

// useBitmap marks v as a bit-packed boolean column that starts at bit index first. It returns an error if v.Data
// contains fewer than length bits.
func (v *Values) setBits(first, length int64) error {
	if length > 8*int64(len(v.Data)) {
		return fmt.Errorf("malformed record batch: a buffer of %d bytes is too small for %d booleans", len(v.Data), length)
	}
	c := v.convert()
	c.bits, c.first = true, int(first)
	return nil
}
