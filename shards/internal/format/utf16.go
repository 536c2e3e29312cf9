package format

import (
	"bufio"
	"bytes"
	"io"

	"golang.org/x/text/encoding/unicode"
)

// UTF8Reader returns a reader that converts UTF-16 input, which Excel can write, to UTF-8, and converts \r line
// endings to \n. It detects both from the first size bytes.
func UTF8Reader(in io.Reader, size int) io.Reader {
	text := bufio.NewReaderSize(in, size)
	head, err := text.Peek(size)
	if err != nil && err != io.EOF { // Peek consumes the error, and the head may be too short to detect the encoding
		return io.MultiReader(UTF8Reader(bytes.NewReader(head), size), failedReader{err})
	}
	if IsUTF16(head) {
		return UTF8Reader(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewDecoder().Reader(text), size)
	}
	if i := bytes.IndexByte(head, '\r'); i >= 0 && i < len(head)-1 && bytes.IndexByte(head, '\n') < 0 {
		return crToLFReader{text}
	}
	return text
}

// IsUTF16 reports whether head starts with a UTF-16 byte order mark.
func IsUTF16(head []byte) bool {
	return bytes.HasPrefix(head, []byte("\xff\xfe")) || bytes.HasPrefix(head, []byte("\xfe\xff"))
}

// crToLFReader is a reader that replaces each carriage return with a line feed.
type crToLFReader struct{ io.Reader }

func (l crToLFReader) Read(p []byte) (int, error) {
	n, err := l.Reader.Read(p)
	for i, c := range p[:n] {
		if c == '\r' {
			p[i] = '\n'
		}
	}
	return n, err
}

// ByteOrderMark is the UTF-8 byte order mark, which may appear at the start of a text file.
var ByteOrderMark = []byte("\xef\xbb\xbf")

// failedReader returns an error from every Read.
type failedReader struct{ err error }

func (r failedReader) Read([]byte) (int, error) { return 0, r.err }
