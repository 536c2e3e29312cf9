package arrow

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/apache/arrow/go/v15/arrow"
	arrowmem "github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// findMessages returns the byte range [begin, end) of the IPC messages in an Arrow file or stream, excluding a file's
// magic bytes and footer.
//
// schema is normally nil. Polars, however, writes the schema message without a length prefix. In that case, schema is
// that message with the prefix restored, and the range begins after it.
func findMessages(r io.ReaderAt, size int64) (schema []byte, begin, end int64, err error) {
	const magic = "ARROW1"
	first, last := make([]byte, 12), make([]byte, 10)
	if _, err := r.ReadAt(first, 0); err != nil {
		return nil, 0, 0, err
	}
	if size < 10 {
		return nil, 0, 0, io.EOF
	}
	if _, err := r.ReadAt(last, size-10); err != nil && err != io.EOF {
		return nil, 0, 0, err
	}
	if string(first[:6]) != magic {
		if string(last[2:]) != endMarker {
			return nil, 0, 0, errors.New("the Arrow stream has no end marker, " +
				"so it is truncated or its writer was not closed; copy or write it again")
		}
		return nil, 0, size, nil
	}
	end = size - 10 - int64(binary.LittleEndian.Uint32(last))
	if string(last[4:]) != magic || end < 8 {
		return nil, 0, 0, errors.New("the Arrow footer is missing or corrupt, probably because the file is truncated " +
			"or the writer was not closed; copy or write the file again")
	}
	const maxAlignment = 64 // Rust's writer pads the magic bytes with zeros, up to its alignment
	for begin = 8; binary.LittleEndian.Uint32(first[8:]) == 0 && begin < min(maxAlignment, end-8); {
		begin += 8
		if _, err := r.ReadAt(first[8:], begin); err != nil {
			return nil, 0, 0, err
		}
	}
	// A length or continuation marker; a smaller value is the offset of the schema's table.
	if binary.LittleEndian.Uint32(first[8:]) >= 32 {
		return nil, begin, end, nil
	}
	footer, err := format.ReadMost(io.NewSectionReader(r, end, size-10-end), nil, int(size-10-end))
	if err != nil {
		return nil, 0, 0, err
	}
	if begin, err = ipcfile.FirstMessage(footer, end); err != nil || begin < 8 || begin > end {
		return nil, 0, 0, errors.Join(errors.New("malformed Arrow file footer"), err)
	}
	schema = binary.LittleEndian.AppendUint32([]byte("\xff\xff\xff\xff"), uint32(begin-8))
	schema, err = format.ReadMost(io.NewSectionReader(r, 8, begin-8), schema, int(begin-8))
	return schema, begin, end, err
}

// messages lists the IPC messages of an Arrow file or stream.
type messages struct {
	schema []byte
	rows   int
	views  ipcfile.Views // the minimum number of string or binary view arrays in any message
	// The messages in dictionaries are read first. batches holds the record batches, and any dictionaries between
	// them in a stream.
	dictionaries, batches []message
}

// message locates one Arrow IPC message. Its bytes consist of metadata, followed by the byte ranges of the file
// listed in spans.
type message struct {
	metadata []byte // nil if spans includes the metadata
	spans    []source.Span
}

// project returns a copy of m that reads only the chosen fields, and yields nulls for the rest. The messages must
// have been scanned with keepMetadata set.
func (m messages) project(chosen ipcfile.FieldMask) (messages, error) {
	if chosen == nil {
		return m, nil
	}
	p, err := ipcfile.Project(m.schema, chosen)
	m.schema, m.batches = p.Schema, slices.Clone(m.batches)
	for i := 0; i < len(m.batches) && err == nil; i++ {
		to, body := &m.batches[i], m.batches[i].spans[0].Begin
		to.metadata, to.spans, err = p.Rewrite(to.metadata)
		to.spans = shiftSpans(to.spans, body)
	}
	return m, err
}

func shiftSpans(spans []source.Span, by int64) (all []source.Span) {
	for _, s := range spans {
		all = append(all, source.Span{Begin: s.Begin + by, End: s.End + by})
	}
	return all
}

// size returns the total length of m.spans in bytes.
func (m message) size() (n int64) {
	for _, s := range m.spans {
		n += s.End - s.Begin
	}
	return n
}

func (m messages) size() (n int64) {
	for _, one := range slices.Concat(m.dictionaries, m.batches) {
		n += one.size()
	}
	return n
}

// stream returns a reader that presents the messages as an IPC stream. It reads their byte ranges from r, relative to
// offset begin.
func (m messages) stream(r io.ReaderAt, begin int64) io.ReadCloser {
	all := slices.Concat(m.dictionaries, m.batches)
	var spans []source.Span
	for _, one := range all {
		spans = append(spans, shiftSpans(one.spans, begin)...)
	}
	stored, readers := source.Concat(r, spans...), []io.Reader{bytes.NewReader(m.schema)}
	for _, one := range all {
		readers = append(readers, bytes.NewReader(one.metadata), io.LimitReader(stored, one.size()))
	}
	return format.ReadCloser(io.MultiReader(readers...), stored)
}

// scanMessages locates and validates the IPC messages in its input, without reading their bodies. If knownSchema is
// nil, the first message is the schema. If isFile is set, dictionaries may follow the rows that use them, as in files
// written by Polars. If keepMetadata is set, each message's metadata is kept in memory.
func scanMessages(knownSchema []byte, in *io.SectionReader, isFile, keepMetadata bool) (m messages, err error) {
	m = messages{schema: knownSchema, views: ipcfile.Views{Records: math.MaxInt, Dictionaries: math.MaxInt}}
	for at := int64(0); at < in.Size(); {
		head := make([]byte, 8)
		read, err := in.ReadAt(head, at)
		if oldEnd := read == 4 && binary.LittleEndian.Uint32(head) == 0; err != nil && !oldEnd {
			return m, err
		}
		prefix, length := int64(8), binary.LittleEndian.Uint32(head[4:])
		if binary.LittleEndian.Uint32(head) != math.MaxUint32 { // written before Arrow 0.15
			prefix, length = 4, binary.LittleEndian.Uint32(head)
		}
		if length == 0 {
			break
		}
		metadata, err := format.ReadMost(io.NewSectionReader(in, at, in.Size()-at), nil, int(prefix)+int(length))
		if err != nil {
			return m, err
		}
		n, body, dictionary, err := ipcfile.InspectMessage(metadata, &m.views)
		if err != nil {
			return m, fmt.Errorf("failed to read the Arrow message at byte %d of the message stream: %w", at, err)
		}
		at += int64(len(metadata))
		isBodyValid := body >= 0 && body <= in.Size()-at
		isRowCountValid := n >= 0 && n <= math.MaxInt32
		if !isBodyValid || !isRowCountValid {
			return m, fmt.Errorf("the Arrow message at byte %d of the message stream has an invalid row count (%d) or body size (%d bytes, "+
				"with %d left in the file); copy or write the file again", at-int64(len(metadata)), n, body, in.Size()-at)
		}
		location := message{nil, []source.Span{{Begin: at - int64(len(metadata)), End: at + body}}}
		if keepMetadata {
			location.metadata, location.spans[0].Begin = metadata, at
		}
		switch {
		case m.schema == nil:
			m.schema = metadata
		case dictionary && (isFile || m.batches == nil):
			m.dictionaries = append(m.dictionaries, location)
		default:
			m.batches = append(m.batches, location)
		}
		at, m.rows = at+body, m.rows+int(n)
	}
	return m, nil
}

// checkViews returns an error if a message describes fewer string or binary view arrays than schema requires. Arrow's
// reader does not check this, and if a dictionary is missing, it mistakes the next message for one.
func (m messages) checkViews(schema *arrow.Schema) error {
	all := arrow.StructOf(schema.Fields()...)
	required := countViews(all)
	if required.Records > m.views.Records {
		return fmt.Errorf("the Arrow data is corrupt: a record batch has %d string_view or binary_view arrays, "+
			"but the schema requires %d",
			m.views.Records, required.Records)
	}
	usesViewDictionary := required.Dictionaries > 0 && m.batches != nil
	lacksDictionary := usesViewDictionary && len(m.dictionaries) < countDictionaries(all)
	if required.Dictionaries > m.views.Dictionaries || lacksDictionary {
		return errors.New("cannot read the Arrow data: a dictionary-encoded string_view or binary_view column is incomplete; " +
			"write the column without dictionary encoding")
	}
	return nil
}

func countDictionaries(t arrow.DataType) (n int) {
	if d, ok := t.(*arrow.DictionaryType); ok {
		return 1 + countDictionaries(d.ValueType)
	}
	for _, f := range childFields(t) {
		n += countDictionaries(f.Type)
	}
	return n
}

// countViews counts the string and binary view arrays in t. n.Records is the count in a record batch, and
// n.Dictionaries is the largest count in any one dictionary.
func countViews(t arrow.DataType) (n ipcfile.Views) {
	switch t := t.(type) {
	case *arrow.DictionaryType:
		values := countViews(t.ValueType)
		return ipcfile.Views{Dictionaries: max(values.Records, values.Dictionaries)}
	case arrow.ExtensionType:
		return countViews(t.StorageType())
	case arrow.BinaryViewDataType:
		return ipcfile.Views{Records: 1}
	}
	for _, f := range childFields(t) {
		child := countViews(f.Type)
		n.Records, n.Dictionaries = n.Records+child.Records, max(n.Dictionaries, child.Dictionaries)
	}
	return n
}

// limitedAllocator is an allocator that panics on requests that are larger than format.MaxBlockBytes, or don't fit in
// memory. It is needed because Arrow's reader trusts the buffer sizes in a file.
type limitedAllocator struct {
	arrowmem.GoAllocator
	err error // the error of package memory, of which Arrow's reader keeps only the text
}

func (a *limitedAllocator) Allocate(size int) []byte {
	defer a.reserve(size)()
	return a.GoAllocator.Allocate(size)
}

func (a *limitedAllocator) Reallocate(size int, b []byte) []byte {
	if 0 <= size && size <= cap(b) {
		return b[:size]
	}
	defer a.reserve(size)()
	return a.GoAllocator.Reallocate(size, b)
}

// reserve calls memory.Reserve for an Arrow buffer, and panics instead of returning an error.
func (a *limitedAllocator) reserve(size int) (done func()) {
	if size < 0 || size > format.MaxBlockBytes {
		panic(fmt.Sprintf("invalid Arrow buffer size %d: must be between 0 and %d bytes", size, format.MaxBlockBytes))
	}
	done, err := memory.Reserve(int64(size), 0)
	if err != nil {
		a.err = err
		panic(err)
	}
	return done
}
