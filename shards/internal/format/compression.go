package format

import (
	"bytes"
	"compress/gzip"
	"compress/zlib"
	"errors"
	"io"
	"regexp"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// decompressor returns a reader of the uncompressed data.
type decompressor func(io.Reader) (io.ReadCloser, error)

// decompressorOf returns the decompressor that the first 4 bytes of a file suggest, or nil.
func decompressorOf(head []byte) decompressor {
	switch {
	case bytes.HasPrefix(head, []byte{0x1f, 0x8b}):
		return func(in io.Reader) (io.ReadCloser, error) { return gzip.NewReader(in) }
	case len(head) > 1 && head[0] == 0x78 && bytes.IndexByte([]byte{0x01, 0x5e, 0x9c, 0xda}, head[1]) >= 0:
		return zlib.NewReader
	case bytes.HasPrefix(head, []byte{0x28, 0xb5, 0x2f, 0xfd}):
		return func(in io.Reader) (io.ReadCloser, error) {
			z, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(1<<30))
			if err != nil {
				return nil, err
			}
			return z.IOReadCloser(), nil
		}
	}
	return nil
}

// needsTrial reports whether a file may begin with a magic number by chance. Text may begin
// like zlib, with x^.
func needsTrial(name string, head []byte) bool {
	return head[0] == 'x' || !startsAlike.MatchString(name)
}

// startsAlike matches the names of files that are compressed, or begin with text or a magic number.
var startsAlike = regexp.MustCompile(`(\.(t?gz|zstd?|idx|[ct]sv|jsonl?|txt|tar)|-ubyte)$`)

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

// compressions are the ends that compressed files have in their names.
var compressions = []string{"", ".gz", ".zst"}

// uncompressed returns the name that a file has without its compression.
func uncompressed(name string) string {
	if strings.HasSuffix(name, ".tgz") {
		return strings.TrimSuffix(name, ".tgz") + ".tar"
	}
	for _, suffix := range compressions {
		name = strings.TrimSuffix(name, suffix)
	}
	return name
}
