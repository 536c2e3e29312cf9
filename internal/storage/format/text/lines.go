package text

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// Lines splits the text of a file into records, such as lines.
type Lines struct {
	File     *format.File
	in       io.Reader
	close    func() error
	Text     []byte // the buffered text that has not been consumed yet
	buf      []byte
	EOF      bool
	Line     int // the 1-based line number on which the most recent record starts
	NextLine int // the line number on which the next record starts

	// AppendRecords is an optional fast path for Segments. It appends zero or more records to p, and stops once p
	// holds size bytes.
	AppendRecords func(p *Segment, size int)
}

// Open opens a text file for reading record by record.
func Open(ctx context.Context, file *format.File) (*Lines, error) {
	return OpenEncoded(ctx, file, nil)
}

// OpenEncoded is like Open, but decodes the file from encoding e. If e is nil, it is the same as Open.
func OpenEncoded(ctx context.Context, file *format.File, e encoding.Encoding) (*Lines, error) {
	in, err := file.OpenSequential(ctx)
	if err != nil {
		return nil, err
	}
	size := int(min(1<<18, 16*file.Size+1<<10)) // small files get small buffers, since there may be millions
	l := &Lines{File: file, in: format.DecodeText(in, e, size/4), close: in.Close, buf: make([]byte, size), NextLine: 1}
	if err := l.Fill(); err != nil {
		return nil, errors.Join(err, in.Close())
	}
	return l, nil
}

// Close closes the file.
func (l *Lines) Close() error { return l.close() }

// MaxLine is the maximum size of a record in bytes. It bounds the memory used for a file without line breaks.
const MaxLine = 128 << 20

// ErrEncoding is the error for text that isn't UTF-8.
var ErrEncoding = errors.New("the text is not valid UTF-8; convert the file, for example with iconv -f windows-1252 -t utf-8")

// EndsWithPartialRune reports whether text is valid UTF-8 except for an incomplete last character.
func EndsWithPartialRune(text []byte) bool {
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		if r == utf8.RuneError && size == 1 {
			return !utf8.FullRune(text)
		}
		text = text[size:]
	}
	return false
}

// Fill reads more of the file into l.Text. It at least doubles the buffered text, unless the file ends, so that long
// records are not rescanned too often.
func (l *Lines) Fill() error {
	if len(l.Text) > MaxLine {
		return fmt.Errorf("%s: line %d: the row exceeds the size limit of %d bytes; check for a missing closing quote",
			l.File.Name, l.NextLine, MaxLine)
	}
	if len(l.Text) > len(l.buf)/2 {
		done, err := memory.Reserve(5*int64(len(l.buf))/2, 0) // Grow rounds the size up
		if err != nil {
			return l.File.Err(fmt.Errorf("line %d: cannot read the row beyond its first %d bytes: %w, or check for a missing closing quote",
				l.NextLine, len(l.Text), err))
		}
		l.buf = slices.Grow(l.buf[:0], 2*len(l.buf))
		l.buf = l.buf[:cap(l.buf)]
		done()
	}
	n := copy(l.buf, l.Text)
	for n < len(l.buf) && !l.EOF {
		more, err := l.in.Read(l.buf[n:])
		n += more
		l.EOF = err == io.EOF
		if err != nil && !l.EOF {
			return l.File.Err(format.ExplainEOF(err))
		}
	}
	l.Text = l.buf[:n]
	return nil
}

// Record returns the next record, which is valid until the next call, or io.EOF after the last one. The function end
// must return the length of the first record in its argument, or -1 if that record is incomplete. The last record of
// a file is returned even if it is incomplete.
func (l *Lines) Record(ctx context.Context, end func(text []byte) int) ([]byte, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	n := end(l.Text)
	for n < 0 && !l.EOF {
		if err := l.Fill(); err != nil {
			return nil, err
		}
		n = end(l.Text)
	}
	if n < 0 {
		n = len(l.Text)
	}
	if n == 0 {
		return nil, io.EOF
	}
	r := l.Text[:n]
	l.Text = l.Text[n:]
	l.Line = l.NextLine
	l.NextLine += bytes.Count(r, newline)
	return r, nil
}

// checkMemory returns an error if there is not enough memory to decode the most recent record.
func (l *Lines) checkMemory(record []byte) error {
	if len(record) < format.BlockBytes {
		return nil
	}
	if err := format.CheckRowMemory(int64(len(record))); err != nil {
		return l.File.Err(fmt.Errorf("line %d: cannot read a row of %d bytes: %w", l.Line, len(record), err))
	}
	return nil
}

// NextNonBlank returns the next line that isn't blank.
func (l *Lines) NextNonBlank(ctx context.Context) ([]byte, error) {
	for {
		text, err := l.Record(ctx, EndOfLine)
		if err != nil || len(bytes.TrimSpace(text)) > 0 {
			return text, err
		}
	}
}

var newline = []byte("\n")

// EndOfLine returns the length of the first line of text, including its newline, or -1 if there is no newline.
func EndOfLine(text []byte) int {
	if i := bytes.IndexByte(text, '\n'); i >= 0 {
		return i + 1
	}
	return -1
}
