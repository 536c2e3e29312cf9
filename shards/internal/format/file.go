package format

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// File is a file of a data set. If it is compressed with gzip, zlib or zstd, it is read as
// if it weren't.
type File struct{ source.File }

// OpenSequential returns a reader of the whole file from its start. It is an io.Seeker, which skips
// bytes if the file is local and isn't compressed.
func (f *File) OpenSequential(ctx context.Context) (io.ReadCloser, error) {
	in, err := f.openListed(ctx)
	if !errors.Is(err, source.ErrDecoded) {
		return in, err
	}
	sent, err := source.Measure(ctx, f.File)
	if err != nil {
		return nil, err
	}
	return (&File{sent}).openListed(ctx)
}

// openListed is OpenSequential for a file that arrives with its listed size.
func (f *File) openListed(ctx context.Context) (io.ReadCloser, error) {
	if guessed().MatchString(BareName(f.Name)) {
		ctx = source.Scanning(ctx)
	}
	raw, err := source.OpenSequential(ctx, f.File)
	if err != nil {
		return nil, err
	}
	in := bufio.NewReaderSize(raw, 1<<14)
	head, err := in.Peek(4)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, errors.Join(err, raw.Close())
	}
	s := &reader{Reader: in, close: []func() error{raw.Close}}
	if decompressorOf(head) == nil {
		s.file, _ = raw.(io.Seeker)
		return s, nil
	}
	encoded := source.IsRemote(f.Name) && IsGzip(head)
	err = f.decompress(s, needsTrial(f.Name, head))
	if err == nil && encoded { // Content-Encoding may wrap the file's own compression
		err = f.decompress(s, true)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// decompress removes a layer of compression from s, if it has one. See needsTrial for trial.
func (f *File) decompress(s *reader, trial bool) error {
	in := bufio.NewReader(s.Reader)
	s.Reader = in
	head, _ := in.Peek(4) // Read returns the error again
	decompress := decompressorOf(head)
	if decompress == nil {
		return nil
	}
	if trial {
		in = bufio.NewReaderSize(in, trialBytes)
		s.Reader = in
		start, err := in.Peek(trialBytes)
		if err != nil && !errors.Is(err, io.EOF) {
			return f.Err(err)
		}
		if !decompress.accepts(start) {
			return nil
		}
	}
	z, err := decompress(in)
	if err != nil {
		return f.Err(Truncated(err))
	}
	s.Reader = z
	s.close = append(s.close, func() error { z.Close(); return nil }) // Read has returned its error
	return nil
}

// EndsWithinCompression reports whether the file is compressed, and ends within the first blocks of its compressed data.
func (f *File) EndsWithinCompression(ctx context.Context) bool {
	raw, err := source.OpenSequential(source.Peeking(ctx), f.File)
	if err != nil {
		return false
	}
	defer raw.Close()
	in := bufio.NewReader(raw)
	head, _ := in.Peek(4) // Read returns the error again
	decompress := decompressorOf(head)
	if decompress == nil {
		return false
	}
	z, err := decompress(in)
	if err == nil {
		defer z.Close()
		_, err = io.Copy(io.Discard, io.LimitReader(z, trialBytes))
	}
	return errors.Is(err, io.ErrUnexpectedEOF)
}

// guessed matches the names of files that are read again if a late row needs another type.
var guessed = lazy.Regexp(`\.([ct]sv|jsonl?|ndjson)$`)

// reader is the result of OpenSequential.
type reader struct {
	io.Reader
	close []func() error
	file  io.Seeker // that Reader buffers, or nil
}

// Seek works with io.SeekCurrent only.
func (s *reader) Seek(offset int64, whence int) (int64, error) {
	if s.file == nil {
		return 0, errors.ErrUnsupported
	}
	in := s.Reader.(*bufio.Reader)
	at, err := s.file.Seek(offset-int64(in.Buffered()), whence)
	in.Reset(s.file.(io.Reader))
	return at, err
}

func (s *reader) Close() (err error) {
	for _, c := range s.close {
		err = errors.Join(err, c())
	}
	return err
}

// Open returns a reader for any part of the file, and the size of the file. A
// compressed file is decompressed into a temporary one.
func (f *File) Open(ctx context.Context) (source.Reader, int64, error) {
	r, err := source.Open(ctx, f.File)
	if err != nil {
		return nil, 0, err
	}
	head := make([]byte, 4)
	n, err := r.ReadAt(head, 0)
	switch {
	case errors.Is(err, source.ErrDecoded): // OpenSequential reads it
	case err != nil && !errors.Is(err, io.EOF):
		return nil, 0, errors.Join(err, r.Close())
	case decompressorOf(head[:n]) == nil:
		return r, f.Size, nil
	}
	if err := r.Close(); err != nil {
		return nil, 0, err
	}
	in, err := f.OpenSequential(source.Scanning(ctx)) // each part of the file opens it
	if err != nil {
		return nil, 0, err
	}
	defer in.Close()
	temp, size, err := Temporary(in)
	if err != nil {
		return nil, 0, f.Err(Truncated(err))
	}
	return temp, size, nil
}

// Temporary returns a temporary file with what in has, and its size.
func Temporary(in io.Reader) (*os.File, int64, error) {
	temp, err := os.CreateTemp("", "shardfeed-*")
	if err != nil {
		return nil, 0, err
	}
	size, err := io.Copy(temp, in)
	if err = errors.Join(err, os.Remove(temp.Name())); err != nil { // it stays until it is closed
		return nil, 0, errors.Join(err, temp.Close())
	}
	return temp, size, nil
}

// Beside returns a file in the same directory, which may be compressed.
func (f *File) Beside(ctx context.Context, name string) (*File, error) {
	for _, suffix := range Compressions {
		if file, err := source.Beside(ctx, f.File, name+suffix); err == nil {
			return &File{file}, nil
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return nil, fmt.Errorf("%s requires the file %s in the same directory: %w", f.Name, name, fs.ErrNotExist)
}

// Err adds the name of the file to an error.
func (f *File) Err(err error) error { return fmt.Errorf("%s: %w", f.Name, err) }

// ErrInRow adds the name of the file to an error in one of its rows, or in those after
// row. Rows in the error are counted from there.
func (f *File) ErrInRow(err error, row int) error {
	if e, ok := errors.AsType[*RowError](err); ok {
		return &RowError{f.Name, row + e.Row, e.Err}
	}
	return &RowError{f.Name, row, err}
}

// Head returns the first bytes of a file, at most 4 KiB. Text is in UTF-8.
func Head(ctx context.Context, file source.File) ([]byte, error) {
	return source.Head(ctx, file, func() ([]byte, error) { return readHead(source.Peeking(ctx), &File{file}) })
}

func readHead(ctx context.Context, f *File) ([]byte, error) {
	in, err := f.OpenSequential(ctx)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	head := make([]byte, 4096)
	n, err := io.ReadFull(in, head)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, f.Err(err)
	}
	if IsUTF16(head[:n]) && (n < 12 || binary.LittleEndian.Uint32(head[4:]) != 0) { // no text has these zeros, but a 64-bit length has
		return io.ReadAll(UTF8Reader(bytes.NewReader(head[:n]), n))
	}
	return head[:n], nil
}

// ReadCloser returns a reader of r whose Close closes all closers.
func ReadCloser(r io.Reader, closers ...io.Closer) io.ReadCloser {
	s := &reader{Reader: r}
	for _, c := range closers {
		s.close = append(s.close, c.Close)
	}
	return s
}
