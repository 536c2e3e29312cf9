package format

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// lines cuts the text of a file into records, such as lines.
type lines struct {
	file  *File
	in    io.Reader
	close func() error
	text  []byte // that was read, and not returned yet
	buf   []byte
	eof   bool
	line  int // of the start of the last record, counted from 1
	next  int // of the start of the next one

	more func(p *passage, size int) // adds any number of records, while p is smaller than size; may be nil
}

// openLines returns lines for a file.
func openLines(ctx context.Context, file *File) (*lines, error) {
	return openEncoded(ctx, file, nil)
}

// openEncoded is openLines for a file that has an encoding, unless that is nil.
func openEncoded(ctx context.Context, file *File, e encoding.Encoding) (*lines, error) {
	in, err := file.Stream(ctx)
	if err != nil {
		return nil, err
	}
	var text io.Reader = in
	if e != nil {
		text = transform.NewReader(in, unicode.BOMOverride(e.NewDecoder()))
	}
	size := int(min(1<<18, 16*file.Size+1<<10)) // a million small files shouldn't take much memory each
	l := &lines{file: file, in: plainText(text, size/4), close: in.Close, buf: make([]byte, size), next: 1}
	if err := l.fill(); err != nil {
		return nil, errors.Join(err, in.Close())
	}
	l.text = bytes.TrimPrefix(l.text, byteOrderMark)
	return l, nil
}

// plainText returns the text in UTF-8, with lines that end in \n. Excel also writes UTF-16. It
// looks at the first size bytes.
func plainText(in io.Reader, size int) io.Reader {
	text := bufio.NewReaderSize(in, size)
	head, _ := text.Peek(size) // Read returns the error
	if isUTF16(head) {
		return plainText(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewDecoder().Reader(text), size)
	}
	if i := bytes.IndexByte(head, '\r'); i >= 0 && i < len(head)-1 && !bytes.Contains(head, newline) {
		return oldLines{text}
	}
	return text
}

func isUTF16(head []byte) bool {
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

// Close closes the file.
func (l *lines) Close() error { return l.close() }

// maxLine limits the memory that a file without lines takes.
const maxLine = 128 << 20

// byteOrderMark is at the start of some text files, and means that they are UTF-8.
var byteOrderMark = []byte("\xef\xbb\xbf")

var errEncoding = errors.New("the text isn't UTF-8: convert the file, as with iconv -f windows-1252 -t utf-8")

// fill reads more text. If there is some already, it reads as much again, so that long
// records aren't searched too often.
func (l *lines) fill() error {
	if len(l.text) > maxLine {
		return fmt.Errorf("%s: line %d: a row has more than %d bytes of text: is a quote missing?", l.file.Name, l.next, maxLine)
	}
	if len(l.text) > len(l.buf)/2 {
		l.buf = slices.Grow(l.buf[:0], 2*len(l.buf))
		l.buf = l.buf[:cap(l.buf)]
	}
	n := copy(l.buf, l.text)
	for n < len(l.buf) && !l.eof {
		more, err := l.in.Read(l.buf[n:])
		n += more
		if l.eof = err == io.EOF; err != nil && !l.eof {
			return l.file.wrong(short(err))
		}
	}
	l.text = l.buf[:n]
	return nil
}

// record returns the next record, which is valid until the next call. end returns its
// length, or -1 if the text doesn't have all of it. The last one may lack its end.
// After that, record returns io.EOF.
func (l *lines) record(ctx context.Context, end func(text []byte) int) ([]byte, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	n := end(l.text)
	for n < 0 && !l.eof {
		if err := l.fill(); err != nil {
			return nil, err
		}
		n = end(l.text)
	}
	if n < 0 {
		n = len(l.text)
	}
	if n == 0 {
		return nil, io.EOF
	}
	r := l.text[:n]
	l.text = l.text[n:]
	l.line = l.next
	l.next += bytes.Count(r, newline)
	return r, nil
}

// notBlank returns the next line that isn't blank.
func (l *lines) notBlank(ctx context.Context) ([]byte, error) {
	for {
		text, err := l.record(ctx, endOfLine)
		if err != nil || len(bytes.TrimSpace(text)) > 0 {
			return text, err
		}
	}
}

var newline = []byte("\n")

// endOfLine returns the length of the first line, or -1.
func endOfLine(text []byte) int {
	if i := bytes.IndexByte(text, '\n'); i >= 0 {
		return i + 1
	}
	return -1
}
