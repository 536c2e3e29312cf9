package format

import (
	"bufio"
	"bytes"
	"compress/zlib"
	"errors"
	"io"
	"strings"

	"github.com/klauspost/compress/gzip"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
)

// A decompressor wraps a reader of compressed data, and returns a reader of the uncompressed data.
type decompressor func(io.Reader) (io.ReadCloser, error)

// detectDecompressor returns the decompressor whose magic number matches head, the first 4 bytes of a file, or nil if
// none matches. size is the size of the file.
func detectDecompressor(head []byte, size int64) decompressor {
	switch {
	case IsGzip(head):
		return newGzipReader
	case len(head) > 1 && head[0] == 0x78 && bytes.IndexByte([]byte{0x01, 0x5e, 0x9c, 0xda}, head[1]) >= 0:
		return zlib.NewReader
	case isZstd(head):
		return func(in io.Reader) (io.ReadCloser, error) { return newZstdReader(in, size) }
	}
	return nil
}

// tarRecordBytes is tar's record size. When bsdtar writes to standard output, it pads the compressed data to a
// multiple of this size.
const tarRecordBytes = 10240

// isPadding reads from in, and reports whether the remaining input is a non-empty run of zeros shorter than
// tarRecordBytes. A longer run suggests an interrupted download into a preallocated file.
func isPadding(in io.Reader) bool {
	rest, err := io.ReadAll(io.LimitReader(in, tarRecordBytes))
	isShort := len(rest) > 0 && len(rest) < tarRecordBytes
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

// IsGzip reports whether head starts with the gzip magic number.
func IsGzip(head []byte) bool { return bytes.HasPrefix(head, []byte{0x1f, 0x8b}) }

// isMagicAmbiguous reports whether the compression magic number in head could be a coincidence, so that a trial
// decompression is needed. For example, text that starts with "x^" looks like zlib data.
func isMagicAmbiguous(name string, head []byte) bool {
	return head[0] == 'x' || !unambiguousName().MatchString(name)
}

// unambiguousName matches the names of files that cannot start with a gzip or zstd magic number by coincidence,
// because they are compressed, or start with text or with their format's magic number.
var unambiguousName = lazy.Regexp(`(\.(t?gz|zstd?|idx|[ct]sv|jsonl?|txt|tar)|-ubyte)$`)

// trialBytes is the amount of input used for a trial decompression. It is larger than a zstd block.
const trialBytes = 256 << 10

// accepts reports whether start, the first trialBytes of a file, really is compressed data, by trying to decompress
// it. Token, TFRecord and MDS files begin with an arbitrary number, which may equal a magic number.
func (d decompressor) accepts(start []byte) bool {
	z, err := d(bytes.NewReader(start))
	if err != nil {
		return errors.Is(err, memory.ErrInsufficient)
	}
	defer z.Close()
	n, err := io.Copy(io.Discard, io.LimitReader(z, trialBytes/4))
	// Accept compressed data that is truncated or corrupt, so that reading it reports an error.
	isTruncated := n >= 1024 && errors.Is(err, io.ErrUnexpectedEOF)
	isCorrupt := n >= 64 && errors.Is(err, gzip.ErrChecksum)
	if errors.Is(err, memory.ErrInsufficient) { // the header is valid, and the data must not be read as if it were uncompressed
		return true
	}
	return err == nil || isTruncated || isCorrupt
}

// CompressionSuffixes lists the file name suffixes of the supported compression formats, and "" for no compression.
var CompressionSuffixes = []string{"", ".gz", ".zst"}

// TrimCompression removes any compression suffix from a file name. It replaces .tgz with .tar.
func TrimCompression(name string) string {
	if strings.HasSuffix(name, ".tgz") {
		return strings.TrimSuffix(name, ".tgz") + ".tar"
	}
	for _, suffix := range CompressionSuffixes {
		name = strings.TrimSuffix(name, suffix)
	}
	return name
}
