package format

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/klauspost/compress/zstd"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
)

// isZstd reports whether head starts with a zstd frame. This includes the skippable frames that pzstd writes.
func isZstd(head []byte) bool {
	if len(head) < 4 {
		return false
	}
	magic := binary.LittleEndian.Uint32(head)
	return magic == 0xfd2fb528 || magic&^0xf == 0x184d2a50
}

// maxWindow is the largest supported zstd window. It limits the memory needed to decompress one file.
const maxWindow = 1 << 30

var errWindow = errors.New("cannot decompress the file because its zstd window is larger than 1 GiB; " +
	"recompress it with the default settings: zstd -dc --long=31 old.zst | zstd -o new.zst")

const (
	// maxSmallInput and maxSmallOutput limit the compressed and uncompressed size of a file that is decoded at once.
	maxSmallInput, maxSmallOutput = 8 << 20, 64 << 20
	// maxFrameStart is the largest size of a frame's header and first block.
	maxFrameStart = 128<<10 + 32
)

// newZstdReader returns a reader of the uncompressed data of in, which has size bytes.
//
// The streaming decoder allocates the whole window that a frame declares, and a file that was compressed from a pipe
// declares a full window however short it is. So a file that is much smaller than its window is decoded at once.
func newZstdReader(in io.Reader, size int64) (io.ReadCloser, error) {
	frames := &frameReader{in: bufio.NewReaderSize(in, int(min(max(size, 0)+1<<10, maxFrameStart)))}
	head, err := frames.peek(1 << 8)
	if err != nil {
		return nil, err
	}
	if window := firstWindow(head); size >= 0 && size <= min(window/32, maxSmallInput) {
		frames.in = bufio.NewReaderSize(frames.in, int(size)+1)
		input, err := frames.peek(int(size) + 1)
		if err != nil {
			return nil, err
		}
		if len(input) <= int(size) {
			if output, ok := decodeSmall(input, int(min(window, maxSmallOutput))); ok {
				return io.NopCloser(bytes.NewReader(output)), nil
			}
		}
	}
	z, err := newZstdDecoder(frames)
	if err != nil {
		return nil, err
	}
	return &zstdReader{ReadCloser: z.IOReadCloser(), frames: frames}, nil
}

func newZstdDecoder(in io.Reader) (*zstd.Decoder, error) {
	return zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true),
		zstd.WithDecoderMaxWindow(maxWindow), zstd.WithDecoderMaxMemory(maxWindow))
}

// firstWindow returns the window size of the first frame in head that is not skippable, or 0 if it is unknown.
func firstWindow(head []byte) int64 {
	var h zstd.Header
	for h.Decode(head) == nil {
		if !h.Skippable {
			return windowSize(h)
		}
		head = head[min(int64(len(head)), int64(h.HeaderSize)+int64(h.SkippableSize)):]
	}
	return 0
}

func windowSize(h zstd.Header) int64 {
	if h.SingleSegment {
		return int64(min(h.FrameContentSize, math.MaxInt64))
	}
	return int64(h.WindowSize)
}

// decodeSmall decompresses input. It returns false if the output exceeds limit bytes or anything else fails. The
// streaming decoder then returns the data that precedes an error, and explains the error.
func decodeSmall(input []byte, limit int) (output []byte, ok bool) {
	z, err := newZstdDecoder(nil)
	if err != nil {
		return nil, false
	}
	defer z.Close()
	for size := min(limit, 8*len(input)+64<<10); ; size = min(limit, 4*size) {
		done, err := memory.Reserve(int64(size), 0)
		if err != nil {
			return nil, false
		}
		output = make([]byte, 0, size)
		done()
		output, err = z.DecodeAll(input, output)
		// If a compressed block doesn't fit, the library returns an error without a type.
		mayBeFull := errors.Is(err, zstd.ErrDecoderSizeExceeded) || len(output) > size-maxFrameStart
		if err == nil || !mayBeFull || size == limit {
			return output, err == nil
		}
	}
}

// zstdReader wraps a streaming zstd decoder. It accepts zero padding after the last frame, and returns a more helpful
// error if the window is too large.
type zstdReader struct {
	io.ReadCloser
	frames         *frameReader
	checkedPadding bool
	atEOF          bool // whether the trailing padding has been read
}

func (z *zstdReader) Read(b []byte) (int, error) {
	defer z.frames.endReservation()
	n, err := z.ReadCloser.Read(b)
	if errors.Is(err, zstd.ErrMagicMismatch) && !z.checkedPadding {
		z.atEOF, z.checkedPadding = isPadding(z.frames), true
	}
	if z.atEOF {
		return n, io.EOF
	}
	if errors.Is(err, zstd.ErrWindowSizeExceeded) || errors.Is(err, zstd.ErrDecoderSizeExceeded) {
		err = errWindow
	}
	return n, err
}

// frameReader passes zstd data to the decoder unchanged. It follows the frames and blocks (see RFC 8878), so that it can
// reserve memory for a window before the decoder sees the frame's header.
type frameReader struct {
	in          *bufio.Reader
	left        int64 // the unread bytes of the current header or block
	isInFrame   bool
	hasChecksum bool
	numBlocks   int    // the number of blocks of the current frame that have been started
	window      int64  // the largest window so far, which the decoder reuses
	reservation func() // the result of memory.Reserve, until the decoder has allocated the window
}

func (r *frameReader) Read(b []byte) (int, error) {
	if r.left == 0 {
		if r.numBlocks > 0 { // the decoder allocates the window for a frame's first block
			r.endReservation()
		}
		start := r.startFrame
		if r.isInFrame {
			start = r.startBlock
		}
		if err := start(); err != nil {
			return 0, err
		}
	}
	n, err := r.in.Read(b[:min(int64(len(b)), r.left)])
	r.left -= int64(n)
	return n, err
}

// peek returns the next n bytes, or fewer at the end of the input.
func (r *frameReader) peek(n int) ([]byte, error) {
	b, err := r.in.Peek(min(n, r.in.Size()))
	if err == io.EOF {
		err = nil
	}
	return b, err
}

func (r *frameReader) startFrame() error {
	head, err := r.peek(zstd.HeaderMaxSize + 4)
	if err != nil {
		return err
	}
	var h zstd.Header
	if h.Decode(head) != nil {
		r.left = math.MaxInt64 // the decoder reports invalid data
		return nil
	}
	if window := windowSize(h); window > max(r.window, memory.Large-1) && window <= maxWindow {
		if _, err := r.peek(maxFrameStart); err != nil { // no reservation may wait for I/O
			return err
		}
		if r.reservation, err = memory.Reserve(window, 0); err != nil {
			return fmt.Errorf("cannot allocate the file's zstd window: %w, or recompress the file with the default settings: "+
				"zstd -dc --long=31 old.zst | zstd -o new.zst", err)
		}
		r.window = window
	}
	r.left = int64(h.HeaderSize) + int64(h.SkippableSize)
	r.isInFrame, r.hasChecksum, r.numBlocks = !h.Skippable, h.HasCheckSum, 0
	return nil
}

func (r *frameReader) startBlock() error {
	const headerBytes, checksumBytes, runLengthType = 3, 4, 1
	head, err := r.peek(headerBytes)
	if err != nil {
		return err
	}
	if len(head) < headerBytes {
		r.left = math.MaxInt64 // the decoder reports the truncation
		return nil
	}
	header := int64(head[0]) | int64(head[1])<<8 | int64(head[2])<<16
	isLast, blockType, size := header&1 == 1, header>>1&3, header>>3
	if blockType == runLengthType {
		size = 1
	}
	if isLast && r.hasChecksum {
		size += checksumBytes
	}
	r.left, r.isInFrame = headerBytes+size, !isLast
	r.numBlocks++
	return nil
}

func (r *frameReader) endReservation() {
	if r.reservation != nil {
		r.reservation()
		r.reservation = nil
	}
}
