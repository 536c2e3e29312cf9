package arrow

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/ipc"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// PartFromStream reads an IPC stream into memory, up to its end marker, and returns a part that contains its rows.
func PartFromStream(ctx context.Context, notes note.Sink, name string, in io.Reader) (format.Part, error) {
	stream := &checkedStream{in: in, seen: messages{views: ipcfile.Views{Records: math.MaxInt, Dictionaries: math.MaxInt}}}
	message, err := stream.nextMetadata()
	if err == nil && message == nil {
		err = errors.New("the stream has no schema; pass a complete Arrow IPC stream")
	}
	if err != nil {
		return format.Part{}, err
	}
	hints, err := ipcfile.ReadSchema(message, nil) // Arrow's reader doesn't check schemas
	if err != nil {
		return format.Part{}, err
	}
	message, unsupported, err := ipcfile.WithOldTypes(message)
	if err != nil {
		return format.Part{}, err
	}
	if stream.schema, err = Schema(message); err != nil {
		return format.Part{}, err
	}
	stream.metadata = message
	records, err := stream.readAll(ctx)
	if err != nil {
		return format.Part{}, err
	}
	n := newMemoryFile(name, records)
	n.unsupported = unsupported
	return n.onlyPart(ctx, notes, stream.schema, hints)
}

// endMarker marks the end of an Arrow IPC stream.
const endMarker = "\xff\xff\xff\xff\x00\x00\x00\x00"

// checkedStream is an io.Reader that validates the messages of an IPC stream before Arrow's reader sees them. It
// performs the same checks as scanMessages, but without seeking. Arrow's reader omits these checks, and accepts a
// stream that is truncated between two messages.
type checkedStream struct {
	in       io.Reader
	schema   *arrow.Schema
	seen     messages // one placeholder per message read so far, for checkViews
	metadata []byte   // the unread part of the current message's metadata
	bodyLeft int64    // the number of unread bytes in the current message's body
	err      error    // the error that stopped reading; io.EOF after the end marker
}

// readAll reads all record batches up to the end marker.
func (s *checkedStream) readAll(ctx context.Context) (all []arrow.Record, err error) {
	err = ipcfile.Guard(func() error {
		messageReader := ipc.NewMessageReader(s, ipc.WithAllocator(&bodyAllocator{}))
		reader, err := ipc.NewReaderFromMessageReader(messageReader, ipc.WithAllocator(&limitedAllocator{}))
		if err != nil {
			return err
		}
		for ctx.Err() == nil && reader.Next() {
			reader.Record().Retain() // the garbage collector frees it
			all = append(all, reader.Record())
		}
		return reader.Err()
	})
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case s.err != nil && s.err != io.EOF:
		return nil, s.err
	case s.err == nil && err == nil:
		return nil, errors.New("malformed Arrow stream: expected the end marker after the last record batch")
	}
	return all, err
}

// bodyAllocator reuses the memory of message bodies. Arrow's reader copies each buffer out of its body, so the bodies
// would otherwise leave as much garbage as the stream has bytes. Reused memory is not cleared, because the reader
// overwrites the whole body.
type bodyAllocator struct {
	limitedAllocator
	spare []byte // the body that was freed last
}

func (a *bodyAllocator) Allocate(size int) []byte {
	body := a.spare
	a.spare = nil
	isValidSize := size >= 0 && size <= format.MaxBlockBytes
	if body == nil || !isValidSize {
		return a.limitedAllocator.Allocate(size)
	}
	if size > cap(body) { // grow geometrically, in case each record is slightly larger than the previous one
		grown := min(cap(body)+cap(body)/4, format.MaxBlockBytes)
		body = a.limitedAllocator.Allocate(max(size, grown))
	}
	return body[:size]
}

func (a *bodyAllocator) Free(body []byte) { a.spare = body }

// Read implements io.Reader.
func (s *checkedStream) Read(p []byte) (n int, err error) {
	if len(p) == 0 {
		return 0, nil
	}
	if s.err == nil && len(s.metadata) == 0 && s.bodyLeft == 0 {
		s.err = s.nextMessage()
	}
	if len(s.metadata) > 0 {
		n = copy(p, s.metadata)
		s.metadata = s.metadata[n:]
		return n, nil
	}
	if s.err != nil {
		return 0, s.err
	}
	n, err = io.ReadFull(s.in, p[:min(int64(len(p)), s.bodyLeft)])
	s.bodyLeft -= int64(n)
	s.err = explainEOF(err)
	return n, s.err
}

// nextMessage reads and validates the metadata of the next record batch or dictionary. It returns io.EOF at the end
// marker.
func (s *checkedStream) nextMessage() error {
	metadata, err := s.nextMetadata()
	if err != nil {
		return err
	}
	if metadata == nil {
		s.metadata = []byte(endMarker)
		return io.EOF
	}
	rows, body, isDictionary, err := ipcfile.InspectMessage(metadata, &s.seen.views)
	if err != nil {
		return err
	}
	if body < 0 || rows < 0 || rows > math.MaxInt32 {
		return fmt.Errorf("malformed Arrow message: invalid row count %d or body size %d", rows, body)
	}
	if isDictionary {
		s.seen.dictionaries = append(s.seen.dictionaries, message{})
	} else {
		s.seen.batches = append(s.seen.batches, message{})
	}
	if err := s.seen.checkViews(s.schema); err != nil {
		return err
	}
	s.metadata, s.bodyLeft = metadata, body
	return nil
}

// nextMetadata reads the metadata of the next message, including its length prefix. It returns nil at the end marker.
func (s *checkedStream) nextMetadata() ([]byte, error) {
	prefix, err := format.ReadMost(s.in, nil, 4)
	if err == nil && binary.LittleEndian.Uint32(prefix) == math.MaxUint32 { // Arrow has written this marker since 0.15
		prefix, err = format.ReadMost(s.in, prefix, 4)
	}
	if err != nil {
		return nil, explainEOF(err)
	}
	if bytes.Equal(prefix, []byte("ARRO")) {
		return nil, errors.New("the input is an Arrow IPC file, not a stream; open it with shards.Open")
	}
	length := binary.LittleEndian.Uint32(prefix[len(prefix)-4:])
	if length == 0 {
		return nil, nil
	}
	if length > format.MaxBlockBytes {
		return nil, fmt.Errorf("message metadata size %d exceeds the limit of %d bytes; "+
			"check that the input is an Arrow IPC stream", length, format.MaxBlockBytes)
	}
	metadata, err := format.ReadMost(s.in, prefix, int(length))
	return metadata, explainEOF(err)
}

// explainEOF replaces an EOF error with one saying that the stream has no end marker. It returns other errors
// unchanged.
func explainEOF(err error) error {
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return fmt.Errorf("%w: the input has no end marker, so it may be truncated or not be an Arrow IPC stream; "+
			"check that the IPC writer was closed", io.ErrUnexpectedEOF)
	}
	return err
}
