package format

import (
	"bufio"
	"bytes"
	"io"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// byteOrderMark is the byte order mark of UTF-8.
const byteOrderMark = "\ufeff"

// DecodeText returns a reader of the text of in, as UTF-8 without a byte order mark. Such a mark determines the
// encoding. Text without one is in encoding e, or in UTF-8 if e is nil. Invalid UTF-8 is passed through, so that the
// caller can report its row.
//
// If all line ends in the first size bytes are \r, each \r becomes \n.
func DecodeText(in io.Reader, e encoding.Encoding, size int) io.Reader {
	head, in := peek(in, size)
	if e != nil || !mayBeUTF8(head) { // the decoder would only copy UTF-8, in small pieces
		if e == nil {
			e = encoding.Nop
		}
		head, in = peek(transform.NewReader(in, unicode.BOMOverride(e.NewDecoder())), size)
	}
	i := bytes.IndexByte(head, '\r')
	hasCRLineEnds := i >= 0 && i < len(head)-1 && bytes.IndexByte(head, '\n') < 0
	if bytes.HasPrefix(head, []byte(byteOrderMark)) {
		_, _ = io.CopyN(io.Discard, in, int64(len(byteOrderMark))) // cannot fail, because these bytes are buffered
	}
	if hasCRLineEnds {
		return crToLFReader{in}
	}
	return in
}

// DecodeBytes is like DecodeText for text in memory, such as the result of [Head]. It keeps the line ends of UTF-8, and
// does not copy it.
func DecodeBytes(text []byte) []byte {
	if mayBeUTF8(text) {
		return bytes.TrimPrefix(text, []byte(byteOrderMark))
	}
	decoded, _ := io.ReadAll(DecodeText(bytes.NewReader(text), nil, len(text))) // reading memory cannot fail
	return decoded
}

// mayBeUTF8 reports whether the first byte of text can occur in UTF-8. That of a UTF-16 byte order mark cannot.
func mayBeUTF8(text []byte) bool { return len(text) == 0 || text[0] < 0xfe }

// peek returns up to size bytes from the start of in, and a reader that returns all of in, including any error.
func peek(in io.Reader, size int) (head []byte, all io.Reader) {
	buffered := bufio.NewReaderSize(in, size)
	head, err := buffered.Peek(size)
	if err != nil && err != io.EOF { // Peek consumes the error
		return head, io.MultiReader(bytes.NewReader(head), failedReader{err})
	}
	return head, buffered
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

// failedReader returns an error from every Read.
type failedReader struct{ err error }

func (r failedReader) Read([]byte) (int, error) { return 0, r.err }
