package parquet

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/bits"
	"slices"
	"sync"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/bitpack"
	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress"
	"github.com/parquet-go/parquet-go/encoding/rle"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	pq "github.com/parquet-go/parquet-go/format"

	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// pageReader reads the pages of one column in a row group. It replaces parquet-go's reader, which allocates whatever
// size a page declares, so that a few corrupt bytes can request 8 GB.
type pageReader struct {
	*leaf
	in           *bufio.Reader
	codec        compress.Codec
	valuesLeft   int64 // the number of values in the unread pages
	maxPageBytes int64 // the total size of the column's pages, which no single page can exceed

	// dictionary holds the values of the dictionary page. Byte arrays stay length-prefixed, as in the file, and
	// dictionary.offsets points to each prefix.
	dictionary valueBuffer
	page       page

	uncompressedBytes int64 // the total size of the column's pages after decompression
	longestEntry      int   // the length of the longest byte array in dictionary
	isPastDictionary  bool  // whether a block has started on a page that does not use dictionary

	body *[]byte // the buffer for a page before decompression
	scratch
	dictionaryScratch scratch // the buffers that back dictionary
}

// scratch holds the buffers for decoding a page. They are reused for later pages, because allocating them costs as
// much as decoding.
type scratch struct {
	uncompressed, values []byte
	offsets              []uint32
	indices              indexDecoder

	repetitionLevels, definitionLevels []byte
}

// page holds the unread portion of the current data page.
type page struct {
	remaining      int         // the number of unread values, including nulls
	repetition     []byte      // the repetition levels
	definition     []byte      // the definition levels
	allDefined     bool        // whether the page has no nulls, so its definition levels were not decoded
	usesDictionary bool        // whether the values are dictionary-encoded
	byteArrays     []byte      // the values, if they are PLAIN-encoded, length-prefixed byte arrays
	decoded        valueBuffer // the decoded values, for all other encodings
}

// maxPageValues limits the number of values on a page.
const maxPageValues = 1 << 26

// zstdDecoder returns the shared zstd decoder, which limits the decompressed size of a page.
var zstdDecoder = sync.OnceValue(func() *zstd.Decoder {
	d, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(0), zstd.WithDecoderMaxMemory(format.MaxBlockBytes))
	if err != nil {
		panic(err) // only invalid options cause an error
	}
	return d
})

// plainDictionary is PLAIN_DICTIONARY, which old writers use in place of RLE_DICTIONARY.
const plainDictionary pq.Encoding = 2

// reset prepares p to read a new column chunk, described by l and meta. body is the buffer for compressed pages. It
// may be shared by columns that are not read concurrently.
func (p *pageReader) reset(l *leaf, in *io.LimitedReader, meta *pq.ColumnMetaData, body *[]byte) {
	bufferSize := int(min(1<<16, max(in.N, 0)))
	if p.in == nil || p.in.Size() < bufferSize {
		p.in = bufio.NewReaderSize(nil, bufferSize)
	}
	p.in.Reset(in)
	if p.dictionary.data != nil { // let the next dictionary reuse this dictionary's buffers
		p.dictionaryScratch, p.scratch = p.scratch, p.dictionaryScratch
	}
	*p = pageReader{
		leaf:              l,
		valuesLeft:        meta.NumValues,
		maxPageBytes:      in.N,
		uncompressedBytes: meta.TotalUncompressedSize,
		in:                p.in,
		body:              body,
		scratch:           p.scratch,
		dictionaryScratch: p.dictionaryScratch,
		codec:             parquet.LookupCompressionCodec(meta.Codec),
	}
	if meta.Codec == pq.Uncompressed {
		p.body = &p.uncompressed
	}
}

// next advances to the next data page. It returns io.EOF after the last one.
func (p *pageReader) next() error {
	for p.valuesLeft > 0 {
		if found, err := p.readPage(); found || err != nil {
			return err
		}
	}
	return io.EOF
}

// readPage reads one page, and reports whether it is a data page rather than a dictionary or index page.
func (p *pageReader) readPage() (found bool, err error) {
	var header pq.PageHeader
	if err := thrift.NewDecoder(new(thrift.CompactProtocol).NewReader(p.in)).Decode(&header); err != nil {
		return false, err
	}
	v1, v2 := header.DataPageHeader.V, header.DataPageHeaderV2.V
	n, size := max(v1.NumValues, v2.NumValues, header.DictionaryPageHeader.V.NumValues), int(header.UncompressedPageSize)
	isCountValid := n >= 0 && n <= maxPageValues
	areSizesValid := size >= 0 && size <= format.MaxBlockBytes && header.CompressedPageSize >= 0
	if !isCountValid || !areSizesValid {
		return false, fmt.Errorf("invalid Parquet page size (%d values, %d bytes): the limit is %d values and %d bytes",
			n, size, maxPageValues, format.MaxBlockBytes)
	}
	if int64(header.CompressedPageSize) > p.maxPageBytes {
		return false, io.ErrUnexpectedEOF
	}
	body, err := format.ReuseOrReserve(*p.body, int(header.CompressedPageSize))
	if err != nil {
		return false, err
	}
	if _, err := io.ReadFull(p.in, body); err != nil {
		return false, format.NoEOF(err)
	}
	*p.body = body
	if sum := uint32(header.CRC); sum != 0 && crc32.ChecksumIEEE(body) != sum {
		return false, errors.New("checksum mismatch in a Parquet page; copy the file again")
	}
	var repetition, definition []byte
	switch header.Type {
	case pq.DictionaryPage:
		if p.dictionary.data != nil { // indices that were already read would refer to the wrong values
			return false, errors.New("malformed Parquet column: a row group has more than one dictionary page")
		}
		if body, err = p.decompress(body, size); err == nil {
			err = p.setDictionary(body, int(n))
		}
		return false, err
	case pq.DataPage:
		if body, err = p.decompress(body, size); err != nil {
			return false, err
		}
		if p.isRepeated {
			repetition, body = cutLengthPrefixed(body)
		}
		if p.maxDefinition > 0 {
			definition, body = cutLengthPrefixed(body)
		}
	case pq.DataPageV2:
		first, second := v2.RepetitionLevelsByteLength, v2.RepetitionLevelsByteLength+v2.DefinitionLevelsByteLength
		repetition = body[:first]
		definition = body[first:second]
		body = body[second:]
		if !v2.IsCompressed.Valid || v2.IsCompressed.V {
			if body, err = p.decompress(body, size-int(second)); err != nil {
				return false, err
			}
		} else if p.body != &p.uncompressed {
			p.uncompressed = append(p.uncompressed[:0], body...)
			body = p.uncompressed
		}
	default: // an index page
		return false, nil
	}
	p.valuesLeft -= int64(n)
	p.page = page{remaining: int(n)}
	if p.repetitionLevels, err = decodeLevels(p.repetitionLevels, repetition, int(n), p.column.MaxRepetitionLevel()); err != nil {
		return false, err
	}
	p.page.allDefined = !p.isRepeated && p.maxDefinition > 0 && isSingleRun(definition, int(n), p.maxDefinition)
	if !p.page.allDefined {
		if p.definitionLevels, err = decodeLevels(p.definitionLevels, definition, int(n), int(p.maxDefinition)); err != nil {
			return false, err
		}
	}
	p.page.repetition, p.page.definition = p.repetitionLevels, p.definitionLevels
	return true, p.loadValues(body, max(v1.Encoding, v2.Encoding))
}

// setDictionary loads the n values of a dictionary page from data. It sets the current scratch buffers aside, so that
// later pages do not overwrite the dictionary.
func (p *pageReader) setDictionary(data []byte, n int) (err error) {
	if p.width > 0 {
		p.dictionary, err = p.decode(data, n, pq.Plain)
	} else {
		p.dictionary.data, p.offsets = data, p.offsets[:0]
		for rest := data; n > 0; n-- {
			p.offsets = append(p.offsets, uint32(len(data)-len(rest)))
			var entry []byte
			entry, rest = cutLengthPrefixed(rest)
			p.longestEntry = max(p.longestEntry, len(entry))
		}
		p.dictionary.offsets = arrow.GetData[int32](arrow.GetBytes(p.offsets))
	}
	p.dictionaryScratch, p.scratch = p.scratch, p.dictionaryScratch
	return err
}

// loadValues prepares data, the encoded values of the current page, for reading. Dictionary indices and plain byte
// arrays are decoded on demand, and all other values immediately.
func (p *pageReader) loadValues(data []byte, encoding pq.Encoding) (err error) {
	n := p.page.remaining
	if p.maxDefinition > 0 && !p.page.allDefined {
		n = bytes.Count(p.page.definition, []byte{p.maxDefinition})
	}
	switch {
	case n == 0:
	case encoding == plainDictionary || encoding == pq.RLEDictionary:
		p.page.usesDictionary = true
		return p.indices.reset(data)
	case encoding == pq.Plain && p.width == 0 && p.convert == nil:
		p.page.byteArrays = slices.Clip(data)
	default:
		p.page.decoded, err = p.decode(data, n, encoding)
	}
	return err
}

// decode decodes n non-null values from data.
func (p *pageReader) decode(data []byte, n int, encoding pq.Encoding) (w valueBuffer, err error) {
	t, decoder := p.column.Type(), parquet.LookupEncoding(encoding)
	if encoding == pq.RLE { // booleans
		if err := checkRuns(data[min(4, len(data)):], 1); err != nil {
			return w, err
		}
	}
	switch encoding {
	case pq.DeltaBinaryPacked, pq.DeltaLengthByteArray, pq.DeltaByteArray:
		if err := checkDelta(data, n); err != nil {
			return w, err
		}
	}
	if encoding == pq.Plain && t.Kind() != parquet.ByteArray {
		w.data = data
	} else if encoding == pq.DeltaBinaryPacked && t.Kind() == parquet.Int32 {
		// Some writers store deltas that are wider than 32 bits.
		wide, err := decoder.DecodeInt64(nil, data)
		if err != nil {
			return w, err
		}
		p.values = format.ReuseOrMake(p.values, 4*len(wide))
		for i, v := range wide {
			binary.NativeEndian.PutUint32(p.values[4*i:], uint32(v))
		}
		w.data = p.values
	} else {
		if p.values, err = format.ReuseOrReserve(p.values, t.EstimateDecodeSize(n, data, decoder)); err != nil {
			return w, err
		}
		p.offsets = format.ReuseOrMake(p.offsets, n+1)
		values, err := t.Decode(t.NewValues(p.values[:cap(p.values)], p.offsets), data, decoder)
		if err != nil {
			return w, err
		}
		p.values, p.offsets = values.Data()
		w = valueBuffer{p.values, arrow.GetData[int32](arrow.GetBytes(p.offsets))}
	}
	if p.convert != nil {
		w = p.convert(w)
	}
	return valueBuffer{slices.Clip(w.data), slices.Clip(w.offsets)}, nil
}

// checkDelta returns an error if the header of the delta-encoded data declares more than n values. A corrupt header
// could declare 2 billion.
func checkDelta(data []byte, n int) error {
	total := uint64(0)
	for range 3 { // the block size, the number of miniblocks, and the total value count
		size := 0
		if total, size = binary.Uvarint(data); size <= 0 {
			return io.ErrUnexpectedEOF
		}
		data = data[size:]
	}
	if total > uint64(n) {
		return fmt.Errorf("malformed Parquet page: the delta encoding declares %d values, but the page has only %d", total, n)
	}
	return nil
}

// decompress returns the uncompressed data of a page.
func (p *pageReader) decompress(data []byte, size int) ([]byte, error) {
	if p.codec.CompressionCodec() == pq.Uncompressed || len(data) == 0 {
		return data, nil
	}
	if p.codec.CompressionCodec() == pq.Snappy { // Snappy allocates the size declared at the start of the data
		if claimed, _ := binary.Uvarint(data); claimed != uint64(size) {
			return nil, fmt.Errorf("decompressed Parquet page has %d bytes, expected %d", claimed, size)
		}
	}
	buf, err := format.ReuseOrReserve(p.uncompressed, size+bitpack.PaddingInt32)
	if err != nil {
		return nil, err
	}
	decode := p.codec.Decode
	if p.codec.CompressionCodec() == pq.Zstd { // limit the output, because a few bytes can expand enormously
		decode = func(to, data []byte) ([]byte, error) { return zstdDecoder().DecodeAll(data, to[:0]) }
	}
	text, err := decode(buf[:size], data)
	if err == nil && len(text) != size {
		err = fmt.Errorf("decompressed Parquet page has %d bytes, expected %d", len(text), size)
	}
	p.uncompressed = text
	return text, err
}

// cutLengthPrefixed splits b after its first value, which has a 4-byte length prefix. It returns the value without
// the prefix, and the remaining bytes.
func cutLengthPrefixed(b []byte) (data, rest []byte) {
	n := 4 + int(binary.LittleEndian.Uint32(b))
	return b[4:n], b[n:]
}

// isSingleRun reports whether the RLE-encoded data starts with a run of at least n copies of level, as the definition
// levels of a column without nulls do.
func isSingleRun(data []byte, n int, level byte) bool {
	run, size := binary.Uvarint(data)
	return size > 0 && run%2 == 0 && run/2 >= uint64(n) && len(data) > size && data[size] == level
}

// decodeLevels decodes n repetition or definition levels from data, reusing the memory of buf. It returns nil if
// maxLevel is 0, because no levels are stored in that case.
func decodeLevels(buf, data []byte, n, maxLevel int) ([]byte, error) {
	if maxLevel == 0 {
		return nil, nil
	}
	width := bits.Len(uint(maxLevel))
	if err := checkRuns(data, width); err != nil {
		return buf, err
	}
	buf, err := (&rle.Encoding{BitWidth: width}).DecodeLevels(format.ReuseOrMake(buf, n)[:0], data)
	if err == nil && len(buf) < n {
		err = fmt.Errorf("the Parquet file is corrupt: a page has %d repetition or definition levels, expected %d", len(buf), n)
	}
	if err != nil {
		return buf, err
	}
	return buf[:n], nil
}

// checkRuns validates the RLE and bit-packed runs in data, whose values are width bits each. It rejects runs that are
// truncated or exceed maxPageValues in total, because a few bytes can encode 2 billion values.
func checkRuns(data []byte, width int) error {
	for total := uint64(0); len(data) > 0; {
		run, size := binary.Uvarint(data)
		if size <= 0 {
			return errors.New("malformed Parquet page: invalid RLE run header")
		}
		data = data[size:]
		count, bytes := run/2, uint64(width+7)/8
		if run%2 == 1 { // a bit-packed run, counted in groups of 8 values
			bytes = count * uint64(width)
			count *= 8
		}
		total += count
		if count > maxPageValues || total > maxPageValues || bytes > uint64(len(data)) {
			return fmt.Errorf("malformed Parquet page: RLE run length %d is out of range", count)
		}
		data = data[bytes:]
	}
	return nil
}
