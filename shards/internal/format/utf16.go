package format

import (
	"bufio"
	"bytes"
	"io"

	"golang.org/x/text/encoding/unicode"
)

// UTF8Reader returns the text in UTF-8, with lines that end in \n. Excel also writes UTF-16. It
// looks at the first size bytes.
func UTF8Reader(in io.Reader, size int) io.Reader {
	text := bufio.NewReaderSize(in, size)
	head, _ := text.Peek(size) // Read returns the error
	if IsUTF16(head) {
		return UTF8Reader(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewDecoder().Reader(text), size)
	}
	if i := bytes.IndexByte(head, '\r'); i >= 0 && i < len(head)-1 && bytes.IndexByte(head, '\n') < 0 {
		return oldLines{text}
	}
	return text
}

// IsUTF16 reports whether a text begins with a byte order mark of UTF-16.
func IsUTF16(head []byte) bool {
	return bytes.HasPrefix(head, []byte("\xff\xfe")) || bytes.HasPrefix(head, []byte("\xfe\xff"))
}

// oldLines has \n instead of \r.
type oldLines struct{ io.Reader }

func (l oldLines) Read(p []byte) (int, error) {
	n, err := l.Reader.Read(p)
	for i, c := range p[:n] {
		if c == '\r' {
			p[i] = '\n'
		}
	}
	return n, err
}

// ByteOrderMark is at the start of some text files, and means that they are UTF-8.
var ByteOrderMark = []byte("\xef\xbb\xbf")
