package fastpng

import (
	"bytes"
	"compress/zlib"
	"io"
)

// An Inflater decompresses src into dst. It reports whether src is exactly one valid zlib stream that expands to
// len(dst) bytes. Neither slice may be empty.
type Inflater func(dst, src []byte) bool

// Inflate is an Inflater in pure Go.
func Inflate(dst, src []byte) bool {
	compressed := bytes.NewReader(src)
	r, err := zlib.NewReader(compressed)
	if err != nil {
		return false
	}
	if _, err := io.ReadFull(r, dst); err != nil {
		return false
	}
	n, err := r.Read(make([]byte, 1))
	return n == 0 && err == io.EOF && compressed.Len() == 0
}
