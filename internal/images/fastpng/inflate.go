package fastpng

import (
	"bytes"
	"io"
	"sync"

	"github.com/klauspost/compress/zlib"
)

// An Inflater decompresses src into dst. It reports whether src is exactly one valid zlib stream that expands to
// len(dst) bytes. Neither slice may be empty.
type Inflater func(dst, src []byte) bool

// Inflate is an Inflater in pure Go.
func Inflate(dst, src []byte) bool {
	compressed := bytes.NewReader(src)
	r, err := newZlibReader(compressed)
	if err != nil {
		return false
	}
	defer zlibReaders.Put(r)
	if _, err := io.ReadFull(r, dst); err != nil {
		return false
	}
	n, err := r.Read(make([]byte, 1))
	return n == 0 && err == io.EOF && compressed.Len() == 0
}

// zlibReaders holds unused readers, because allocating one takes longer than decoding a small image.
var zlibReaders sync.Pool

// newZlibReader returns a reader for src, from zlibReaders if possible.
func newZlibReader(src io.Reader) (io.Reader, error) {
	if r, ok := zlibReaders.Get().(io.Reader); ok {
		return r, r.(zlib.Resetter).Reset(src, nil)
	}
	return zlib.NewReader(src)
}
