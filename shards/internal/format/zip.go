package format

import (
	"archive/zip"
	"compress/flate"
	"context"
	"errors"
	"hash/crc32"
	"io"

	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// zipReader is an open archive.
type zipReader struct {
	*zip.Reader
	io.Closer
}

func openZip(ctx context.Context, in *File) (zipReader, error) {
	r, size, err := in.Open(ctx)
	if err != nil {
		return zipReader{}, err
	}
	z, err := zip.NewReader(r, size)
	if err != nil {
		return zipReader{}, errors.Join(in.wrong(err), r.Close())
	}
	return zipReader{z, r}, nil
}

// openEntry returns a reader of an entry whose data lies at begin in r. Unlike zip.File.Open, it
// works after the archive was closed, so that its directory is parsed only once.
func openEntry(r io.ReaderAt, entry *zip.File, begin int64) (io.ReadCloser, error) {
	if entry.Method != zip.Store && entry.Method != zip.Deflate {
		return nil, zip.ErrAlgorithm
	}
	stored := source.Concat(r, source.Span{Begin: begin, End: begin + int64(entry.CompressedSize64)})
	data := &summed{Reader: stored, want: entry.CRC32}
	if entry.Method == zip.Deflate {
		data.Reader = flate.NewReader(stored)
	}
	return &stream{Reader: data, close: []func() error{stored.Close}}, nil
}

// summed fails at the end of its data if that has another checksum.
type summed struct {
	io.Reader
	sum, want uint32
}

func (s *summed) Read(b []byte) (int, error) {
	n, err := s.Reader.Read(b)
	if s.sum = crc32.Update(s.sum, crc32.IEEETable, b[:n]); err == io.EOF && s.sum != s.want {
		err = errChecksum
	}
	return n, err
}
