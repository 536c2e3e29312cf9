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
type Conversion struct {
	isBitmap   bool
	firstBit   int              // index of the first value's bit, if isBitmap is set
	stride     int              // size of a packed row in bytes, or 0 if the column is not packed
	offset     int              // byte offset of the column within a packed row
	fill       []byte           // the value that replaces nulls
	valueNulls []validityBitmap // bitmaps that mark null values and null lists
	rowNulls   []validityBitmap // bitmaps that mark the null rows of a ragged column

	inFolder      bool     // whether each row refers to a separate file; see Values.InFolder
	appendRow     AddRow   // encodes one row of a nested column; see Values.AppendNested
	nestedBuffers [][]byte // the Arrow buffers that appendRow reads
}

// validityBitmap is an Arrow validity bitmap, in which a 0 bit marks a null.
type validityBitmap struct {
	bits         []byte
	firstBit     int
	valuesPerBit int  // number of scalar values that each bit covers
	isChild      bool // whether the bitmap belongs to a child array, not the top-level one
	isPerRow     bool // whether there is one bit per row, because the array is not inside a list
}

func (m validityBitmap) isNull(i int) bool {
	i += m.firstBit
	return m.bits[i>>3]>>(i&7)&1 == 0
}

// ensureConversion returns v.Conversion, allocating it if it is nil.
func (v *Values) ensureConversion() *Conversion {
	if v.Conversion == nil {
		v.Conversion = &Conversion{}
	}
	return v.Conversion
}

// isEmptyRow reports whether row i of a ragged column must be treated as empty, either because it is null or because
// the column is read separately with AppendNested.
func (c *Conversion) isEmptyRow(i int) bool {
	for _, m := range c.rowNulls {
		if m.isNull(i) {
			return true
		}
	}
	return c.appendRow != nil
}

// IsNull reports whether the entire row is null. For a fixed-shape column, values is the number of scalar values per
// row.
func (v *Values) IsNull(row, values int) bool {
	c := v.Conversion
	if c == nil {
		return false
	}
	for _, m := range c.valueNulls {
		if m.valuesPerBit == values && m.isNull(row) {
			return true
		}
	}
	return c.isEmptyRow(row)
}

// HasInnerNulls reports whether the row contains nulls without being null itself. values is the number of scalar
// values per row, or per list item if the column is ragged.
func (v *Values) HasInnerNulls(row, values int) bool {
	c := v.Conversion
	if c == nil || c.valueNulls == nil {
		return false
	}
	begin, end := row, row+1
	if v.isRagged() {
		begin, end, _ = v.Row(row)
	} else if v.IsNull(row, values) {
		return false
	}
	for _, m := range c.valueNulls {
		for i := begin * values / m.valuesPerBit; i < end*values/m.valuesPerBit; i++ {
			if m.isNull(i) {
				return true
			}
		}
	}
	return false
}

// InnerNulls returns a function that locates the nulls inside the row, or nil if there are none. The arguments are
// the same as for HasInnerNulls.
func (v *Values) InnerNulls(row, values int) value.Nulls {
	if !v.HasInnerNulls(row, values) {
		return nil
	}
	if v.isRagged() {
		row, _, _ = v.Row(row)
	}
	return func(first, n int) bool {
		return slices.ContainsFunc(v.Conversion.valueNulls, func(m validityBitmap) bool { return m.valuesPerBit == n && m.isNull((row*values+first)/n) })
	}
}

// HasOnlyPath reports whether a null row of an image column is a valid {bytes, path} struct whose bytes field is
// null, as opposed to a null struct.
func (v *Values) HasOnlyPath(row int) bool {
	return !slices.ContainsFunc(v.Conversion.rowNulls, func(m validityBitmap) bool { return !m.isChild && m.isNull(row) })
}

// StoredBytes returns the unconverted file bytes for rows [begin, end), or for that range of list items if the column
// is ragged. size is the number of bytes that one row or item occupies in a batch.
func (v *Values) StoredBytes(begin, end, size int) []byte {
	if c := v.Conversion; c != nil && c.isBitmap {
		return v.Data[(c.firstBit+begin*size)/8 : (c.firstBit+end*size+7)/8]
	} else if c != nil && c.stride > 0 {
		if v.listLength > 0 {
			begin, end = begin/v.listLength, (end+v.listLength-1)/v.listLength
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
	switch c := v.Conversion; {
	case c != nil && c.isBitmap:
		at := c.firstBit + begin*size
		for i := range dst {
			dst[i] = v.Data[(at+i)>>3] >> ((at + i) & 7) & 1
		}
	case c != nil && c.stride > 0 && v.listLength > 0: // the range is a prefix of a single row
		copy(dst, v.Data[begin/v.listLength*c.stride+c.offset:])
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
	c := v.Conversion
	if c == nil {
		return
	}
	for _, m := range c.valueNulls {
		bytes := m.valuesPerBit * len(c.fill)
		for i := range len(dst) / bytes {
			if m.isNull(begin*size/bytes + i) {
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
	Folder  bool     // whether the rows come from the metadata file of a media folder
	Columns []string // the name and null count of every affected column
	FillErr error    // the reason why the user's fill value cannot be used, if any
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
	if e.Image && e.Folder {
		advice = "remove these rows from the metadata file, or handle the missing images in a transform"
	} else if e.Image {
		advice = "remove these rows, or if the images are stored as separate files, call save_to_disk to embed them"
	}
	if e.Archive {
		advice = "to skip samples with a missing file, set Options.SkipBad, or drop them in a stream's transform"
		if !e.Image {
			advice += "; to keep them, set Options.Fill"
		}
	}
	if e.FillErr != nil {
		advice = e.FillErr.Error() + "; set a separate fill value for this column"
	}
	if len(e.Columns) > 1 || len(e.Columns) == 1 && !e.Image {
		const maxListed = 100
		columns := strings.Join(e.Columns[:min(len(e.Columns), maxListed)], ", ")
		if len(e.Columns) > maxListed {
			columns += fmt.Sprintf(" and %d more", len(e.Columns)-maxListed)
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
func (c Column) readValidity(r recordBatch, buffer int, first, n, nullCount int64, v *Values) (m validityBitmap, err error) {
	bits, err := r.buffer(buffer, "validity")
	if err != nil {
		return m, err
	}
	if len(bits) == 0 && c.Fill == nil {
		return m, &NullError{Row: -1, Nulls: nullCount, Image: c.Kind == Image}
	}
	if first+n > 8*int64(len(bits)) {
		return m, fmt.Errorf("malformed record batch: a validity bitmap of %d bytes is too small for %d values", len(bits), first+n)
	}
	m = validityBitmap{bits: bits, firstBit: int(first), valuesPerBit: 1}
	if c.Fill != nil {
		return m, nil
	}
	for i := range int(n) {
		if !m.isNull(i) {
			continue
		}
		if v.offsets == nil {
			return m, &NullError{Row: i / int(n/r.rows), Nulls: nullCount, Image: c.Kind == Image}
		}
		item := i / int(n/int64(v.items))
		for row := range int(r.rows) {
			if begin, end, ok := v.Row(row); ok && begin <= item && item < end {
				return m, &NullError{Row: row, Nulls: nullCount, Image: c.Kind == Image}
			}
		}
	}
	return validityBitmap{}, nil // no row refers to the null values
}

// offsetReader returns a function that decodes entry i of an Arrow offsets buffer. width is the size of an entry in
// bytes, either 4 or 8.
func offsetReader(offsets []byte, width int) func(i int64) int64 {
	return func(i int64) int64 {
		if width == 4 {
			return int64(binary.NativeEndian.Uint32(offsets[4*i:]))
		}
		return int64(binary.NativeEndian.Uint64(offsets[8*i:]))
	}
}

// checkListLengths returns an error unless the n lists starting at index first all have length l.size. If l.size is
// still unknown, it is set from the first list. width is the size of one offset in bytes.
func (l *level) checkListLengths(offsets []byte, width int, first, n int64) error {
	if n > 0 {
		mmap.WillNeed(offsets[int(first)*width : int(first+n+1)*width])
	}
	at := offsetReader(offsets, width)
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
func tensorStart(offsets []byte, width int, first, n, size int64) (int64, error) {
	if n == 0 {
		return 0, nil
	}
	at := offsetReader(offsets, width)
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
func (v *Values) useBitmap(first, length int64) error {
	if length > 8*int64(len(v.Data)) {
		return fmt.Errorf("malformed record batch: a buffer of %d bytes is too small for %d booleans", len(v.Data), length)
	}
	c := v.ensureConversion()
	c.isBitmap, c.firstBit = true, int(first)
	return nil
}
