package format

import (
	"bufio"
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"errors"
	"io"
	"strings"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// decompressor returns a reader of the uncompressed data.
type decompressor func(io.Reader) (io.ReadCloser, error)

// decompressorOf returns the decompressor that the first 4 bytes of a file suggest, or nil.
func decompressorOf(head []byte) decompressor {
	switch {
	case IsGzip(head):
		return newGzipReader
	case len(head) > 1 && head[0] == 0x78 && bytes.IndexByte([]byte{0x01, 0x5e, 0x9c, 0xda}, head[1]) >= 0:
		return zlib.NewReader
	case isZstd(head):
		return func(in io.Reader) (io.ReadCloser, error) {
			z, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow), zstd.WithDecoderMaxMemory(maxWindow))
			if err != nil {
				return nil, err
			}
			return &zstdReader{ReadCloser: z.IOReadCloser(), in: in}, nil
		}
	}
	return nil
}

// tarRecord is the size to a multiple of which bsdtar pads its standard output, after compressing it.
const tarRecord = 10240

// isPadding reads the rest of a file, and reports whether it is some zeros, but fewer than tarRecord.
// More zeros suggest an interrupted download into a preallocated file.
func isPadding(in io.Reader) bool {
	rest, err := io.ReadAll(io.LimitReader(in, tarRecord))
	isShort := len(rest) > 0 && len(rest) < tarRecord
	return err == nil && isShort && len(bytes.TrimLeft(rest, "\x00")) == 0
}

// gzipReader reads all members of a gzip file, and accepts padding after the last one.
type gzipReader struct {
	member *gzip.Reader
	in     *bufio.Reader
	err    error
}

func newGzipReader(in io.Reader) (io.ReadCloser, error) {
	buffered := bufio.NewReader(in)
	member, err := gzip.NewReader(buffered)
	if err != nil {
		return nil, err
	}
	return &gzipReader{member: member, in: buffered}, nil
}

func (z *gzipReader) Read(b []byte) (n int, _ error) {
	for n == 0 && len(b) > 0 && z.err == nil {
		z.member.Multistream(false)
		if n, z.err = z.member.Read(b); z.err == io.EOF {
			z.err = z.nextMember()
		}
	}
	return n, z.err
}

// nextMember reads the header of the next member, or returns io.EOF if there is none.
func (z *gzipReader) nextMember() error {
	switch next, err := z.in.Peek(1); {
	case err != nil:
		return err
	case next[0] != 0:
		return z.member.Reset(z.in)
	case isPadding(z.in):
		return io.EOF
	}
	return gzip.ErrHeader
}

func (z *gzipReader) Close() error { return z.member.Close() }

// IsGzip reports whether a file begins like gzip.
func IsGzip(head []byte) bool { return bytes.HasPrefix(head, []byte{0x1f, 0x8b}) }

// isZstd reports whether a file begins with a frame of zstd. That may be a skippable one, as in
// the files of pzstd.
func isZstd(head []byte) bool {
	if len(head) < 4 {
		return false
	}
	magic := binary.LittleEndian.Uint32(head)
	return magic == 0xfd2fb528 || magic&^0xf == 0x184d2a50
}

// maxWindow limits the memory for each zstd file that is being read.
const maxWindow = 1 << 30

var errWindow = errors.New("cannot decompress the file because its zstd window is larger than 1 GiB; " +
	"recompress it with the default settings: zstd -dc --long=31 old.zst | zstd -o new.zst")

// zstdReader explains the error for a large window, and accepts padding after the last frame.
type zstdReader struct {
	io.ReadCloser
	in    io.Reader
	ended bool // whether the padding was read
}

func (z *zstdReader) Read(b []byte) (int, error) {
	n, err := z.ReadCloser.Read(b)
	if errors.Is(err, zstd.ErrMagicMismatch) && z.in != nil {
		z.ended, z.in = isPadding(z.in), nil
	}
	if z.ended {
		return n, io.EOF
	}
	if errors.Is(err, zstd.ErrWindowSizeExceeded) || errors.Is(err, zstd.ErrDecoderSizeExceeded) {
		err = errWindow
	}
	return n, err
}

// needsTrial reports whether a file may begin with a magic number by chance. Text may begin
// like zlib, with x^.
func needsTrial(name string, head []byte) bool {
	return head[0] == 'x' || !startsAlike().MatchString(name)
}

// startsAlike matches the names of files that are compressed, or begin with text or a magic number.
var startsAlike = lazy.Regexp(`(\.(t?gz|zstd?|idx|[ct]sv|jsonl?|txt|tar)|-ubyte)$`)

// trialBytes is more than a block of zstd.
const trialBytes = 256 << 10

// accepts reports whether the first trialBytes of a file are compressed data. Tokens, TFRecord
// and MDS begin with any number, which may equal a magic number.
func (d decompressor) accepts(start []byte) bool {
	z, err := d(bytes.NewReader(start))
	if err != nil {
		return false
	}
	defer z.Close()
	n, err := io.Copy(io.Discard, io.LimitReader(z, trialBytes/4))
	// A file that is compressed and damaged must stay an error.
	return err == nil || n >= 1024 && errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, gzip.ErrChecksum) && n >= 64
}

// Compressions are the ends that compressed files have in their names.
var Compressions = []string{"", ".gz", ".zst"}

// Uncompressed returns the name that a file has without its compression.
func Uncompressed(name string) string {
	if strings.HasSuffix(name, ".tgz") {
		return strings.TrimSuffix(name, ".tgz") + ".tar"
	}
	for _, suffix := range Compressions {
		name = strings.TrimSuffix(name, suffix)
	}
	return name
}
