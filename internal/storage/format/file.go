package format

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// File is one file of a dataset. Its methods transparently decompress gzip, zlib and zstd.
type File struct{ source.File }

// OpenSequential opens the file for reading from start to end. The result also implements io.Seeker, which can skip
// bytes if the file is local and uncompressed.
func (f *File) OpenSequential(ctx context.Context) (io.ReadCloser, error) {
	in, err := f.openWithKnownSize(ctx)
	if !errors.Is(err, source.ErrDecompressed) {
		return in, err
	}
	sent, err := source.Measure(ctx, f.File)
	if err != nil {
		return nil, err
	}
	return (&File{sent}).openWithKnownSize(ctx)
}

// openWithKnownSize implements OpenSequential, assuming that f.Size is the size of the download. It returns
// source.ErrDecompressed if the size differs.
func (f *File) openWithKnownSize(ctx context.Context) (io.ReadCloser, error) {
	if csvOrJSONName().MatchString(BareName(f.Name)) {
		ctx = source.WithScanning(ctx)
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
	s := &sequentialReader{Reader: in, closeFuncs: []func() error{raw.Close}}
	if detectDecompressor(head, f.Size) == nil {
		s.file, _ = raw.(io.Seeker)
		return s, nil
	}
	encoded := source.IsRemote(f.Name) && IsGzip(head)
	err = f.decompress(s, isMagicAmbiguous(f.Name, head))
	if err == nil && encoded { // HTTP Content-Encoding may add gzip on top of an already compressed file
		err = f.decompress(s, true)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// decompress wraps s.Reader in a decompressor if the data starts with a compression magic number. If verify is set,
// it does so only if a trial decompression succeeds.
func (f *File) decompress(s *sequentialReader, verify bool) error {
	in := bufio.NewReader(s.Reader)
	s.Reader = in
	head, err := in.Peek(4)
	if err != nil && !errors.Is(err, io.EOF) {
		return f.Err(ExplainEOF(err))
	}
	decompress := detectDecompressor(head, f.Size)
	if decompress == nil {
		return nil
	}
	if verify {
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
		return f.Err(ExplainEOF(err))
	}
	s.Reader = z
	s.closeFuncs = append(s.closeFuncs, func() error { z.Close(); return nil }) // Read has already reported any error
	return nil
}

// HasTruncatedCompression reports whether the file is compressed, and is cut off before trialBytes bytes can be
// decompressed.
func (f *File) HasTruncatedCompression(ctx context.Context) bool {
	raw, err := source.OpenSequential(source.WithPeeking(ctx), f.File) // the answer only explains an error
	if err != nil {
		return false
	}
	defer raw.Close()
	in := bufio.NewReader(raw)
	head, _ := in.Peek(4) // likewise
	decompress := detectDecompressor(head, f.Size)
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

// csvOrJSONName matches the names of CSV, TSV and JSON files. These files are read again if a later row does not
// match the inferred column types.
var csvOrJSONName = lazy.Regexp(`\.([ct]sv|jsonl?|ndjson)$`)

// sequentialReader is the io.ReadCloser that File.OpenSequential returns.
type sequentialReader struct {
	io.Reader
	closeFuncs []func() error
	file       io.Seeker // the underlying file, or nil if seeking is not supported
}

// Seek implements io.Seeker. It supports only io.SeekCurrent.
func (s *sequentialReader) Seek(offset int64, whence int) (int64, error) {
	if s.file == nil {
		return 0, errors.ErrUnsupported
	}
	in := s.Reader.(*bufio.Reader)
	at, err := s.file.Seek(offset-int64(in.Buffered()), whence)
	in.Reset(s.file.(io.Reader))
	return at, err
}

func (s *sequentialReader) Close() (err error) {
	for _, c := range s.closeFuncs {
		err = errors.Join(err, c())
	}
	return err
}

// Open opens the file for random access, and also returns its uncompressed size. A compressed file is first
// decompressed into a temporary file.
func (f *File) Open(ctx context.Context) (source.Reader, int64, error) {
	r, err := source.Open(ctx, f.File)
	if err != nil {
		return nil, 0, err
	}
	head := make([]byte, 4)
	n, err := r.ReadAt(head, 0)
	switch {
	case errors.Is(err, source.ErrDecompressed): // OpenSequential handles this case
	case err != nil && !errors.Is(err, io.EOF):
		return nil, 0, errors.Join(err, r.Close())
	case detectDecompressor(head[:n], f.Size) == nil:
		return r, f.Size, nil
	}
	if err := r.Close(); err != nil {
		return nil, 0, err
	}
	in, err := f.OpenSequential(source.WithScanning(ctx)) // the file is opened again for each of its parts
	if err != nil {
		return nil, 0, err
	}
	defer in.Close()
	temp, size, err := CopyToTempFile(in)
	if err != nil {
		return nil, 0, f.Err(ExplainEOF(err))
	}
	return temp, size, nil
}

// CopyToTempFile copies its input to a temporary file, and returns the file and its size. The file is deleted when it
// is closed.
func CopyToTempFile(in io.Reader) (*os.File, int64, error) {
	temp, err := disk.CreateUnnamed()
	if err != nil {
		return nil, 0, err
	}
	size, err := io.Copy(temp, in)
	if err != nil {
		return nil, 0, errors.Join(err, temp.Close())
	}
	return temp, size, nil
}

// Sibling finds the file with the given name in f's directory. It also tries the name with each compression suffix.
func (f *File) Sibling(ctx context.Context, name string) (*File, error) {
	for _, suffix := range CompressionSuffixes {
		if source.LacksCompanion(ctx, f.File, name+suffix) {
			continue
		}
		if file, err := source.Sibling(ctx, f.File, name+suffix); err == nil {
			return &File{file}, nil
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return nil, fmt.Errorf("%s requires the file %s in the same directory: %w", f.Name, name, fs.ErrNotExist)
}

// Err prefixes err with the file name.
func (f *File) Err(err error) error { return fmt.Errorf("%s: %w", f.Name, err) }

// ErrInRow wraps err in a RowError for the given row of f. If err already contains a RowError, its row number is
// taken as relative to row.
func (f *File) ErrInRow(err error, row int) error {
	if e, ok := errors.AsType[*RowError](err); ok {
		return &RowError{f.Name, row + e.Row, e.Err}
	}
	return &RowError{f.Name, row, err}
}

// Head returns up to the first 4 KiB of file, after decompression. To read them as text, call [DecodeBytes].
func Head(ctx context.Context, file source.File) ([]byte, error) {
	return source.Head(ctx, file, func() ([]byte, error) { return readHead(source.WithPeeking(ctx), &File{file}) })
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
	return head[:n], nil
}

// ReadCloser returns an io.ReadCloser that reads from r, and whose Close method closes all closers.
func ReadCloser(r io.Reader, closers ...io.Closer) io.ReadCloser {
	s := &sequentialReader{Reader: r}
	for _, c := range closers {
		s.closeFuncs = append(s.closeFuncs, c.Close)
	}
	return s
}
