package ipcfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	flatbuffers "github.com/google/flatbuffers/go"
)

// HasMagic reports whether head looks like the start of an Arrow IPC file or stream.
func HasMagic(head []byte) bool {
	return bytes.HasPrefix(head, []byte(magic)) || bytes.HasPrefix(head, []byte(marker))
}

// parse reads the schema and locates the record batches of an Arrow file or stream. It uses load to prefetch byte
// ranges. Before each round of reads, it calls willRead with the expected number of ranges.
func (s *File) parse(load pageLoader, willRead func(numRanges int)) error {
	willRead(2)
	if err := load(s.Data[:min(1, len(s.Data))], s.Data[max(0, len(s.Data)-footerPrefetchBytes):]); err != nil {
		return err
	}
	if bytes.HasPrefix(s.Data, []byte(marker)) {
		s.trailer = endOfStream
		willRead(math.MaxInt) // a stream does not declare its number of messages
		return s.parseStream(load)
	}
	s.trailer = magic
	if err := s.parseFile(); err != nil {
		return err
	}
	willRead(len(s.batches))
	headers := make([][]byte, len(s.batches))
	for i, b := range s.batches {
		headers[i] = b.Header
	}
	return load(headers...)
}

// The number of bytes to prefetch for a footer or a message header, whose actual size is not known in advance.
const (
	footerPrefetchBytes = 16 << 10
	headerPrefetchBytes = 512
)

// parseStream reads the metadata of every message in an Arrow stream. The messages must be read sequentially, because
// each one determines the offset of the next.
func (s *File) parseStream(load pageLoader) error {
	for at := 0; ; {
		rest := s.Data[at:]
		if err := load(rest[:min(len(rest), headerPrefetchBytes)]); err != nil {
			return err
		}
		switch {
		case string(rest) == endOfStream && at > 0:
			return nil
		case len(rest) < len(endOfStream):
			return fmt.Errorf("truncated Arrow stream: no end marker after %d bytes; copy or write the file again", len(s.Data))
		case string(rest[:len(endOfStream)]) == endOfStream:
			return fmt.Errorf("malformed Arrow stream: %d unexpected bytes after the end marker", len(rest)-len(endOfStream))
		case string(rest[:len(marker)]) != marker:
			return fmt.Errorf("malformed Arrow stream: expected a message at byte %d; copy or write the file again", at)
		}
		if length := int(int32(binary.LittleEndian.Uint32(rest[len(marker):]))); length > len(rest)-len(endOfStream) {
			return fmt.Errorf("truncated Arrow stream: the message at byte %d declares %d bytes of metadata, "+
				"but only %d bytes follow; copy or write the file again", at, length, len(rest)-len(endOfStream))
		}
		meta, err := messageMetadata(rest)
		if err != nil {
			return fmt.Errorf("failed to read the Arrow message at byte %d: %w", at, err)
		}
		m := rootTable(meta)
		kind, length, body := m.byte(6), len(endOfStream)+len(meta), m.int64(10)
		if body < 0 || body > int64(len(rest)-length) {
			return fmt.Errorf("truncated Arrow stream: the message at byte %d declares %d bytes of data, "+
				"but the stream ends at byte %d; copy or write the file again", at, body, len(s.Data))
		}
		switch {
		case at == 0 && kind != headerSchema:
			return fmt.Errorf("malformed Arrow stream: expected a schema, but got message type %d", kind)
		case at == 0:
			if err := s.setSchema(meta, slotMessageSchema); err != nil {
				return err
			}
		case kind == headerRecordBatch:
			s.batches = append(s.batches, batchLocation{at, rest[:length], int(body)})
		case kind != headerDictionary:
			return fmt.Errorf("malformed Arrow stream: unexpected message type %d at byte %d; copy or write the file again",
				kind, at)
		}
		at += length + int(body)
	}
}

// parseFile reads the schema and the record batch locations from the footer of an Arrow file. The file ends with the
// footer, the footer's length and the magic string.
func (s *File) parseFile() error {
	const tail = 4 + len(magic)
	n := len(s.Data)
	switch begin := min(n, len(magic)); {
	case n == 0:
		return errors.New("the file is empty; copy or write it again")
	case string(s.Data[:begin]) != magic[:begin]:
		return errors.New("not an Arrow IPC file: expected ARROW1 or a stream header at the start of the file")
	case n < len(magic)+2+tail || string(s.Data[n-len(magic):]) != magic:
		return fmt.Errorf("truncated Arrow file: no footer at the end of the file (%d bytes); copy or write it again", n)
	}
	length := int(int32(binary.LittleEndian.Uint32(s.Data[n-tail:])))
	if length < 4 || length > n-tail-len(magic)-2 {
		return fmt.Errorf("malformed Arrow footer: length %d is out of range for a file of %d bytes", length, n)
	}
	end := n - tail - length
	footer := rootTable(s.Data[end : n-tail])
	if !footer.has(slotFooterSchema) {
		return errors.New("malformed Arrow footer: missing schema")
	}
	if err := s.setSchema(s.Data[end:n-tail], slotFooterSchema); err != nil {
		return err
	}
	return s.readBlocks(footer, int64(end))
}

// The FlatBuffers slots that hold the schema in Arrow's Message and Footer tables.
const (
	slotMessageSchema = 8
	slotFooterSchema  = 6
)

// setSchema parses the schema in data, which is a serialized Arrow message or footer. slot is the FlatBuffers slot
// that holds the schema.
func (s *File) setSchema(data []byte, slot flatbuffers.VOffsetT) error {
	s.rawSchema = data
	schema := rootTable(data).table(slot)
	if err := checkByteOrder(schema); err != nil {
		return err
	}
	return s.readSchema(schema)
}

// readBlocks reads the record batch locations from the footer, which starts at file offset end. The combined size of
// the record batches must not exceed end, so that a small file cannot declare many overlapping ones.
func (s *File) readBlocks(footer table, end int64) error {
	// A block has an offset, the length of the metadata, 4 bytes of padding, and
	// the length of the body.
	blocks := footer.vector(10, 24)
	s.batches = make([]batchLocation, 0, len(blocks)/24)
	left := end
	for i := 0; len(blocks) > 0; i, blocks = i+1, blocks[24:] {
		offset := int64(binary.LittleEndian.Uint64(blocks))
		meta := int64(int32(binary.LittleEndian.Uint32(blocks[8:])))
		body := int64(binary.LittleEndian.Uint64(blocks[16:]))
		isTooSmall := offset < 8 || meta < 8 || body < 0
		isPastEnd := offset > end || meta > end-offset || body > end-offset-meta
		if isTooSmall || isPastEnd {
			return fmt.Errorf("malformed Arrow footer: record batch %d (offset %d, metadata size %d, "+
				"body size %d) is out of range for a file of %d bytes", i, offset, meta, body, len(s.Data))
		}
		left -= meta + body
		if left < 0 {
			return fmt.Errorf("malformed Arrow footer: record batches 0 to %d overlap", i)
		}
		s.batches = append(s.batches, batchLocation{int(offset), s.Data[offset:][:meta], int(body)})
	}
	return nil
}
