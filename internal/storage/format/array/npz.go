package array

import (
	"archive/zip"
	"bytes"
	"compress/flate"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// openZipEntry returns a reader for a zip entry whose data starts at offset begin in r. Unlike zip.File.Open, it
// works after the archive was closed, so the zip directory needs to be parsed only once.
func openZipEntry(r io.ReaderAt, entry *zip.File, begin int64) (io.ReadCloser, error) {
	if entry.Method != zip.Store && entry.Method != zip.Deflate {
		return nil, zip.ErrAlgorithm
	}
	stored := source.Concat(r, source.Span{Begin: begin, End: begin + int64(entry.CompressedSize64)})
	data := &checksumReader{Reader: stored, want: entry.CRC32}
	if entry.Method == zip.Deflate {
		data.Reader = flate.NewReader(stored)
	}
	return format.ReadCloser(data, stored), nil
}

// checksumReader computes the CRC-32 of the data that it reads. At EOF, it returns format.ErrChecksum if sum differs
// from want.
type checksumReader struct {
	io.Reader
	sum, want uint32
}

func (s *checksumReader) Read(b []byte) (int, error) {
	n, err := s.Reader.Read(b)
	s.sum = crc32.Update(s.sum, crc32.IEEETable, b[:n])
	if err == io.EOF && s.sum != s.want {
		err = format.ErrChecksum
	}
	return n, err
}

// NPZ is the format of numpy.savez: a zip archive with one array per column.
var NPZ = &format.Format{
	Name:         "npz",
	Version:      Version,
	Suffixes:     []string{".npz"},
	Sniff:        func(head []byte) bool { return bytes.HasPrefix(head, []byte("PK\x03\x04")) },
	Open:         openAllNPZ,
	Footers:      true,
	ZippedArrays: true,
	Flat:         format.Always,
}

func openAllNPZ(ctx context.Context, notes note.Sink, set *format.Set) ([]format.Part, error) {
	return format.EachFile(openNPZ)(ctx, notes, set)
}

// isWorkbook reports whether z, the named zip archive, is a spreadsheet workbook.
func isWorkbook(name string, z format.Zip) bool {
	isExcelEntry := func(entry *zip.File) bool { return entry.Name == "xl/workbook.xml" || entry.Name == "xl/workbook.bin" }
	return format.HasWorkbookSuffix(name) || slices.ContainsFunc(z.File, isExcelEntry)
}

func openNPZ(ctx context.Context, notes note.Sink, in *format.File, set *format.Set) ([]format.Part, error) {
	z, err := in.OpenZip(ctx)
	if err != nil {
		return nil, err
	}
	defer z.Close()
	var columns []array
	for _, entry := range z.File {
		name, ok := strings.CutSuffix(entry.Name, ".npy")
		if !ok && isWorkbook(in.Name, z) {
			return nil, in.Err(format.ErrWorkbook)
		} else if !ok {
			return nil, in.Err(fmt.Errorf("cannot read zip entry %q: only arrays, images, "+
				"audio and video can be read from a zip file; unzip the archive first", entry.Name))
		}
		begin, err := entry.DataOffset()
		if err != nil {
			return nil, in.Err(err)
		}
		a, err := readNPYHeader(ctx, in.Name+", "+entry.Name, name, func(ctx context.Context) (io.ReadCloser, error) {
			r, _, err := in.Open(ctx)
			if err != nil {
				return nil, err
			}
			data, err := openZipEntry(r, entry, begin)
			if err != nil {
				return nil, errors.Join(in.Err(err), r.Close())
			}
			return format.ReadCloser(data, data, r), nil
		})
		if err != nil {
			return nil, err
		}
		columns = append(columns, a)
	}
	if len(columns) == 0 {
		return nil, in.Err(errors.New("the archive contains no arrays"))
	}
	if set.ArraySplits != nil {
		return splitParts(notes, in, &format.Set{Options: set.Options}, columns)
	}
	return npyParts(notes, &format.Set{Options: set.Options}, columns)
}
