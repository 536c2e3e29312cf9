package parquet

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

const magic = "PAR1"

// minFileSize is the size of the two magic numbers and the footer length, which every Parquet file contains.
const minFileSize = int64(len(magic) + 4 + len(magic))

// readFooter reads the footer of a Parquet file. isPlain is true if the file is known not to be wrapped in gzip or
// other compression. For a remote file, a valid footer proves this, which saves a request for the start of the file.
// Before it parses the footer of a local file, readFooter calls wait with its length.
func readFooter(ctx context.Context, in *format.File, wait func(length int64) error) (footer *file, isPlain bool, err error) {
	isDownloaded := source.IsRemote(in.Name) || source.MountOf(ctx, in.Name).Bucket
	if isDownloaded && format.TrimCompression(in.Name) == in.Name {
		tail, err := source.Footer(ctx, in.File, footerLength)
		if err != nil && !errors.Is(err, source.ErrDecompressed) { // in.Open handles ErrDecompressed below
			return nil, false, err
		}
		footerOnly := bytes.NewReader(append([]byte(magic), tail...))
		if footer, err := openFile(footerOnly, footerOnly.Size()); err == nil {
			footer.size = in.Size
			return footer, true, nil
		}
	}
	r, size, err := in.Open(ctx)
	if err != nil {
		return nil, false, err
	}
	defer r.Close()
	if size < minFileSize && format.MatchesMagic(r, magic) {
		return nil, false, in.Err(errNoFooter)
	}
	if !isDownloaded && size >= minFileSize {
		trailer := make([]byte, 8)
		if n, err := r.ReadAt(trailer, size-8); n < len(trailer) {
			return nil, false, in.Err(format.ExplainEOF(err))
		}
		if err := wait(footerLength(trailer)); err != nil {
			return nil, false, err
		}
	}
	if footer, err = openFile(r, size); err != nil {
		if lacksFooter(r, size) {
			err = errNoFooter
		}
		return nil, false, in.Err(format.ExplainEOF(err))
	}
	return footer, false, nil
}

var errNoFooter = errors.New("the file doesn't end with a Parquet footer, so it is truncated or its writer wasn't closed; copy or write it again")

// lacksFooter reports whether a file starts with the Parquet magic number, but does not end with it.
func lacksFooter(r io.ReaderAt, size int64) bool {
	if !format.MatchesMagic(r, magic) {
		return false
	}
	tail := make([]byte, len(magic))
	n, _ := r.ReadAt(tail, size-int64(len(tail))) // the caller already has the error if reading fails
	return n == len(tail) && string(tail) != magic
}

// footerLength returns the size of a Parquet footer, including its 8-byte trailer, given the last bytes of the file.
// It returns 0 if tail does not end with a trailer.
func footerLength(tail []byte) int64 {
	if len(tail) < 8 || !bytes.HasSuffix(tail, []byte(magic)) {
		return 0
	}
	return 8 + min(format.MaxBlockBytes, int64(binary.LittleEndian.Uint32(tail[len(tail)-8:])))
}

// span returns the byte range of a column's pages in a row group.
func (f *file) span(group, leaf int) source.Span {
	meta := &f.meta.RowGroups[group].Columns[leaf].MetaData
	begin := cmp.Or(meta.DictionaryPageOffset, meta.DataPageOffset)
	return source.Span{Begin: begin, End: begin + meta.TotalCompressedSize}
}

// dictionaryHeaderSlack is the number of bytes by which a column chunk may exceed its declared size. Old Parquet
// writers did not count the header of the dictionary page.
const dictionaryHeaderSlack = 100

// openColumnChunks returns a reader for the pages of each of the given leaf columns in a row group. Each reader's N
// is an upper bound on the size of its pages. The caller must call release when it has finished reading.
func (f *file) openColumnChunks(in io.ReaderAt, group int, leaves []int) (pages []io.LimitedReader, release func()) {
	spans := make([]source.Span, len(leaves))
	for i, leaf := range leaves {
		spans[i] = f.span(group, leaf)
	}
	readers, release := source.Sections(in, spans)
	for i, s := range spans {
		all := io.MultiReader(readers[i], io.NewSectionReader(in, s.End, dictionaryHeaderSlack))
		pages = append(pages, io.LimitedReader{R: all, N: min(s.End+dictionaryHeaderSlack, f.size) - max(s.Begin, 0)})
	}
	return pages, release
}
