package ipcfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

// Values holds one column of one record batch. Its slices point into the memory-mapped file.
type Values struct {
	Data []byte
	// Conversion describes how to convert Data to the batch representation. It is nil if Data can be copied as is.
	Conversion *Conversion
	Nulls      int // the number of nulls, including those inside lists

	// In a ragged column, offsets holds the start of each row followed by the end of the last row, width is the size
	// of one offset in bytes, and items is the number of items in Data. A reference column instead stores two offsets
	// per row, and its width is refSize.
	offsets []byte
	width   int
	items   uint64

	listLength int // if not 0, the length of every row, used instead of offsets; see Column.AsLists
}

// Row returns the item range [begin, end) for row i of a ragged column. ok is false if the row's offsets are invalid,
// which Open does not check.
func (v *Values) Row(i int) (begin, end int, ok bool) {
	if v.Conversion != nil && v.Conversion.isEmptyRow(i) {
		return 0, 0, true
	}
	var from, to uint64
	if v.width == 4 {
		from, to = uint64(binary.NativeEndian.Uint32(v.offsets[4*i:])), uint64(binary.NativeEndian.Uint32(v.offsets[4*i+4:]))
	} else if v.listLength > 0 {
		return i * v.listLength, (i + 1) * v.listLength, true
	} else {
		at := v.offsets[i*v.width:]
		from, to = binary.NativeEndian.Uint64(at), binary.NativeEndian.Uint64(at[8:])
	}
	return int(from), int(to), from <= to && to <= v.items
}

// Offset returns the first byte that Row(i) reads, for prefetching. It returns nil if the column has no offsets.
func (v *Values) Offset(i int) []byte {
	if at := i * v.width; at < len(v.offsets) {
		return v.offsets[at : at+1]
	}
	return nil
}

// RowErr returns the error to report when row i has invalid offsets.
func (v *Values) RowErr(i int) error {
	begin, end, _ := v.Row(i)
	return fmt.Errorf("malformed row %d: offsets %d to %d are out of range for %d items", i, uint(begin), uint(end), v.items)
}

// CheckRows checks the offsets of all rows of a ragged column.
func (v *Values) CheckRows(rows int) error {
	mmap.WillNeed(v.Offsets(0, rows))
	for i := range rows {
		if _, _, ok := v.Row(i); !ok {
			return v.RowErr(i)
		}
	}
	return nil
}

// Offsets returns the part of the offsets buffer that Row reads for rows [first, end). It is empty unless the column
// is ragged.
func (v *Values) Offsets(first, end int) []byte {
	return v.offsets[first*v.width : min((end+1)*v.width, len(v.offsets))]
}

// Values locates the given columns in record batch k. It also returns the number of rows in that record batch.
func (s *File) Values(k int, columns []Column) (values []Values, rows int, err error) {
	values = make([]Values, 0, len(columns))
	err = Guard(func() error {
		r, err := s.readRecordBatch(s.batches[k])
		if err != nil {
			return err
		}
		for _, c := range columns {
			v, err := c.locateValues(r)
			if err != nil {
				return &columnError{c.Field.Name, err}
			}
			if c.listLength > 0 {
				v.makeRagged(c.listLength)
			}
			if err := c.checkNullItems(&v, int(r.rows)); err != nil {
				return &columnError{c.Field.Name, err}
			}
			values = append(values, v)
		}
		rows = int(r.rows)
		return nil
	})
	if err != nil {
		return nil, 0, s.WrapBatchError(k, err)
	}
	return values, rows, nil
}

// columnError annotates an error with a column name. Unlike fmt.Errorf, it formats its message lazily, so that later
// updates to a wrapped NullError are included.
type columnError struct {
	name string
	err  error
}

func (e *columnError) Error() string { return fmt.Sprintf("column %q: %v", e.name, e.err) }
func (e *columnError) Unwrap() error { return e.err }

// recordBatch holds the parsed metadata and the body of an Arrow record batch.
type recordBatch struct {
	rows     int64
	version  int16
	nodes    []byte // the length and null count of each array, 16 bytes per entry
	buffers  []byte // the offset and length of each buffer in body, 16 bytes per entry
	variadic []byte // the number of extra buffers for each view array, 8 bytes per entry
	body     []byte
	file     *File
}

func (s *File) readRecordBatch(b batchLocation) (r recordBatch, err error) {
	if s.raw != nil {
		return recordBatch{file: s, rows: int64(s.raw.Rows), body: s.Data[s.raw.Offset:][:s.raw.Rows*s.raw.Field.RowBytes()]}, nil
	}
	meta, err := messageMetadata(b.Header)
	if err != nil {
		return r, err
	}
	m := rootTable(meta)
	if h := m.byte(6); h != headerRecordBatch || !m.has(8) {
		return r, fmt.Errorf("malformed Arrow file: expected a record batch, but got message type %d", h)
	}
	if n := m.int64(10); n != int64(b.Body) {
		return r, fmt.Errorf("malformed record batch: the body has %d bytes, but the footer declares %d", n, b.Body)
	}
	r.file, r.body = s, s.Data[b.Offset+len(b.Header):][:b.Body]
	header := m.table(8)
	if compression := header.has(10); compression {
		return r, fmt.Errorf("%w: the record batch is compressed; write the file without compression", ErrEncoding)
	}
	r.rows, r.version = header.int64(4), m.int16(4)
	if r.rows < 0 || r.rows > math.MaxInt {
		return r, fmt.Errorf("malformed record batch: invalid row count %d", r.rows)
	}
	r.nodes, r.buffers, r.variadic = header.vector(6, 16), header.vector(8, 16), header.vector(12, 8)
	// With incorrect counts, a column would be read from another column's buffers.
	buffers, err := r.countBuffers(s.total)
	if err != nil {
		return r, err
	}
	matchesSchema := len(r.nodes)/16 == s.total.nodes && len(r.buffers)/16 == buffers
	if s.unknownTypeErr == nil && !matchesSchema {
		err = fmt.Errorf("the Arrow data is corrupt: a record batch has %d arrays and %d buffers, but the schema requires %d and %d",
			len(r.nodes)/16, len(r.buffers)/16, s.total.nodes, buffers)
	}
	return r, err
}

// countBuffers returns the number of buffers that the leading columns, summarized by columns, occupy in this record
// batch. It includes the buffers that the schema alone does not determine, such as those of view arrays.
func (r recordBatch) countBuffers(columns layoutCounts) (buffers int, err error) {
	if columns.views > len(r.variadic)/8 {
		return 0, fmt.Errorf("the Arrow data is corrupt: a record batch describes %d string view or binary view columns, expected %d",
			len(r.variadic)/8, columns.views)
	}
	buffers = columns.buffers
	if r.version < 4 { // use the message's version; the footer's may differ
		buffers += columns.unions // unions had a validity bitmap before V5
	}
	for i := range columns.views {
		n := binary.LittleEndian.Uint64(r.variadic[8*i:])
		if n > uint64(len(r.buffers)) {
			return 0, fmt.Errorf("the Arrow data is corrupt: a string or binary column declares an invalid buffer count %d", n)
		}
		buffers += int(n)
	}
	return buffers, nil
}

// locateValues locates the column's data in record batch r. It descends through the nesting levels of the column's
// type, such as struct, list and int32. Each level is an Arrow array whose first buffer is a validity bitmap.
func (c Column) locateValues(r recordBatch) (Values, error) {
	if r.file.raw != nil {
		return Values{Data: r.body}, nil
	}
	if c.tree != nil {
		return c.tree.locateValues(r)
	}
	w := levelWalker{n: r.rows, length: r.rows}
	for i := range c.levels {
		l := &c.levels[i]
		buffer, err := w.enterLevel(&c, &r, i)
		if err != nil {
			return w.result, err
		}
		done := false
		switch l.kind {
		case typeStruct:
		case typeFixedSizeList:
			err = w.descendFixedSizeList(l)
		case typeList, typeLargeList, typeBinary, typeUTF8, typeLargeBinary, typeLargeUTF8:
			done, err = w.descendVariableLength(&c, &r, l, buffer)
		default:
			done, err = true, w.readLeaf(&c, &r, l, buffer)
		}
		if done || err != nil {
			return w.result, err
		}
	}
	packed, err := c.packedValues(r, w.nulls)
	packed.Nulls = w.result.Nulls
	return packed, err
}

// levelWalker holds the state of Column.locateValues as it descends through the nesting levels of a column's type.
type levelWalker struct {
	result       Values
	first, n     int64            // the rows cover n elements of the current level, starting at index first
	length       int64            // expected array length at the current level, or unknownLength
	nulls        []validityBitmap // validity bitmaps of the levels visited so far
	hasItemCount bool             // whether result.items has been set
}

// unknownLength means that an array's length cannot be derived from its parent, which is a variable-length list.
const unknownLength = -1

// enterLevel validates the array length at nesting level i of column c, and records the array's nulls. It returns the
// index of the array's first buffer in r.
func (w *levelWalker) enterLevel(c *Column, r *recordBatch, i int) (buffer int, err error) {
	before := c.levels[i].preceding
	buffer, err = r.countBuffers(before)
	if err != nil {
		return 0, err
	}
	length, nullCount, err := r.node(before.nodes, w.length)
	switch {
	case err != nil:
		return 0, err
	case w.length == unknownLength && w.result.offsets != nil && !w.hasItemCount:
		w.n = length
		w.result.items = uint64(length)
		w.hasItemCount = true
	case length < w.first || length-w.first < w.n:
		return 0, fmt.Errorf("malformed record batch: found %d values, expected %d", length, w.first+w.n)
	}
	w.length = length
	if nullCount == 0 {
		return buffer, nil
	}
	w.result.Nulls += int(nullCount)
	m, err := c.readValidity(*r, buffer, w.first, w.n, nullCount, &w.result)
	if err == nil && m.bits != nil {
		m.isChild = i > 0
		m.isPerRow = !slices.ContainsFunc(c.levels[:i], func(l level) bool { return l.kind != typeStruct })
		if !m.isPerRow && c.levels[i].isList() && w.hasNewNulls(m) {
			return 0, fmt.Errorf("%w: a nested list cannot be read as a tensor if an inner list is null", ErrEncoding)
		}
		if m.isPerRow && w.nulls != nil {
			w.result.Nulls -= w.countInheritedNulls(m)
		}
		w.nulls = append(w.nulls, m)
	}
	return buffer, err
}

// isList reports whether l is one of Arrow's list, large list or fixed-size list types.
func (l *level) isList() bool {
	return l.kind == typeList || l.kind == typeLargeList || l.kind == typeFixedSizeList
}

// hasNewNulls reports whether bitmap, which belongs to the current nesting level, marks an element as null even
// though none of the enclosing lists or structs is null.
func (w *levelWalker) hasNewNulls(bitmap validityBitmap) bool {
	for i := range int(w.n) {
		if bitmap.isNull(i) && !slices.ContainsFunc(w.nulls, func(outer validityBitmap) bool { return outer.isNull(i / outer.valuesPerBit) }) {
			return true
		}
	}
	return false
}

// countInheritedNulls returns the number of rows in which both a struct field and an enclosing struct are null. field
// is the struct field's validity bitmap.
func (w *levelWalker) countInheritedNulls(field validityBitmap) (n int) {
	for row := range int(w.n) {
		if field.isNull(row) && slices.ContainsFunc(w.nulls, func(outer validityBitmap) bool { return outer.isNull(row) }) {
			n++
		}
	}
	return n
}

// descendFixedSizeList advances w from the fixed-size list array l to the child array that holds its items.
func (w *levelWalker) descendFixedSizeList(l *level) error {
	size := int64(l.size)
	if w.length > math.MaxInt64/size {
		return fmt.Errorf("malformed record batch: the total size of %d lists of %d values overflows int64", w.length, l.size)
	}
	w.first *= size
	w.length *= size
	w.expand(l.size)
	return nil
}

// expand scales the element count and the coverage of each validity bitmap by size, in order to descend into lists
// that contain size items each.
func (w *levelWalker) expand(size int) {
	w.n *= int64(size)
	for i := range w.nulls {
		w.nulls[i].valuesPerBit *= size
	}
}

// descendVariableLength processes a list, string or binary array, whose first buffer has the given index. Lists that
// must all have the same length become a tensor dimension; otherwise the column has variable-length rows. done is
// true for string and binary arrays, which have no child array.
func (w *levelWalker) descendVariableLength(c *Column, r *recordBatch, l *level, buffer int) (done bool, err error) {
	width := 4
	if l.kind == typeLargeList || l.kind == typeLargeBinary || l.kind == typeLargeUTF8 {
		width = 8
	}
	offsets, err := r.buffer(buffer+1, "offsets")
	if err != nil {
		return false, err
	}
	if w.length > 0 && w.length >= int64(len(offsets)/width) {
		return false, fmt.Errorf("malformed record batch: a buffer of %d bytes is too small for %d offsets of %d bytes each",
			len(offsets), uint64(w.length)+1, width)
	}
	w.length = unknownLength
	if l.size > 0 || l.infersSize {
		return false, w.descendTensorDimension(l, offsets, width, c.Strict)
	}
	v := &w.result
	v.offsets, v.width = offsets, width
	if w.nulls != nil {
		v.ensureConversion().rowNulls = w.nulls
		w.nulls = nil
	}
	if l.kind == typeList || l.kind == typeLargeList {
		w.first = 0
		return false, nil
	}
	v.Data, err = r.buffer(buffer+2, "values")
	v.items = uint64(len(v.Data))
	return true, err
}

// descendTensorDimension advances w to the items of lists that must all have the same length. It checks every list if
// strict is set or the schema does not declare the length. Otherwise it only checks the total length.
func (w *levelWalker) descendTensorDimension(l *level, offsets []byte, width int, strict bool) (err error) {
	if l.infersSize || strict {
		if err := l.checkListLengths(offsets, width, w.first, w.n); err != nil {
			return err
		}
	}
	w.first, err = tensorStart(offsets, width, w.first, w.n, int64(l.size))
	if err != nil {
		return err
	}
	w.expand(l.size)
	return nil
}

// readLeaf locates the numeric or boolean data at l, the innermost level of the column's type, and stores it in
// w.result. buffer is the index of the level's first buffer.
func (w *levelWalker) readLeaf(c *Column, r *recordBatch, l *level, buffer int) (err error) {
	v := &w.result
	v.Data, err = r.buffer(buffer+1, "values")
	if err != nil {
		return err
	}
	if w.nulls != nil {
		converted := v.ensureConversion()
		converted.valueNulls = w.nulls
		converted.fill = c.Fill
	}
	if l.kind == typeBool {
		return v.useBitmap(w.first, w.length)
	}
	size := int64(c.Field.Type.Size())
	if c.hasRefs {
		size = refSize / 2
	}
	if w.length > int64(len(v.Data))/size {
		return fmt.Errorf("malformed record batch: a buffer of %d bytes is too small for %d values of %d bytes each",
			len(v.Data), w.length, size)
	}
	end := (w.first + w.n) * size
	v.Data = v.Data[w.first*size : end : end]
	if c.hasRefs {
		v.resolveRefs(r.file)
	}
	return nil
}

// node returns the length and null count of array i in the record batch. If want is not negative, any other length is
// an error.
func (r recordBatch) node(i int, want int64) (length, nulls int64, err error) {
	at := 16 * i
	if at+16 > len(r.nodes) {
		return 0, 0, errors.New("the Arrow data is corrupt: the metadata of a column is missing")
	}
	length, nulls = int64(binary.LittleEndian.Uint64(r.nodes[at:])), int64(binary.LittleEndian.Uint64(r.nodes[at+8:]))
	isNegative := length < 0 || nulls < 0
	hasWrongLength := want >= 0 && length != want
	if isNegative || hasWrongLength {
		return 0, 0, fmt.Errorf("malformed record batch: found %d values and %d nulls, expected %d values",
			length, nulls, max(want, 0))
	}
	return length, nulls, nil
}

// buffer returns the contents of buffer i in the record batch. description names the buffer in error messages.
func (r recordBatch) buffer(i int, description string) ([]byte, error) {
	at := 16 * i
	if at+16 > len(r.buffers) {
		return nil, errors.New("the Arrow data is corrupt: a data buffer of a column is missing")
	}
	offset, length := int64(binary.LittleEndian.Uint64(r.buffers[at:])), int64(binary.LittleEndian.Uint64(r.buffers[at+8:]))
	isNegative := offset < 0 || length < 0
	isPastEnd := offset > int64(len(r.body)) || length > int64(len(r.body))-offset
	if isNegative || isPastEnd {
		return nil, fmt.Errorf("malformed record batch: the %d-byte %s buffer at offset %d is out of range for a "+
			"body of %d bytes", length, description, offset, len(r.body))
	}
	return r.body[offset : offset+length : offset+length], nil
}

// Message types, from the MessageHeader union in Arrow's Message.fbs.
const (
	headerSchema      = 1
	headerDictionary  = 2
	headerRecordBatch = 3
)

// messageMetadata returns the FlatBuffers metadata of the Arrow message at the start of b. It skips the length prefix
// and the continuation marker, which is absent in files written before Arrow 0.15.
func messageMetadata(b []byte) ([]byte, error) {
	prefix := 4
	if binary.LittleEndian.Uint32(b) == math.MaxUint32 {
		prefix = 8
	}
	n := int(int32(binary.LittleEndian.Uint32(b[prefix-4:])))
	if n < 8 || n > len(b)-prefix {
		return nil, fmt.Errorf("malformed Arrow message: invalid metadata size %d (%d bytes available)", n, len(b)-prefix)
	}
	return b[prefix : prefix+n], nil
}
