package filelist

import (
	"context"
	"encoding/binary"
	"errors"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// An object with Content-Encoding: gzip is listed with its compressed size, whereas shard lists and table logs record
// the size of the original file. The functions in this file accept both. They compare decoded sizes modulo 2^32,
// because that is what gzip stores.

// CompareSizes warns about each of files whose size differs from the result of expected, unless that is 0. metadata
// names the source of the expected sizes. It reports whether all sizes match.
func CompareSizes(ctx context.Context, notes note.Sink, files []source.File, metadata string, expected func(source.File) int64) bool {
	suspects := source.Filter(files, func(f *source.File) bool { return expected(*f) != 0 && expected(*f) != f.Size })
	allMatch := true
	for i, size := range decodedSizes(ctx, suspects) {
		f := suspects[i]
		if size == f.Size || uint32(size) != uint32(expected(f)) {
			format.CompareSize(notes, f.Name, f.Size, metadata, expected(f))
			allMatch = false
		}
	}
	return allMatch
}

// HasTotalSize reports whether the sizes of files add up to total.
func HasTotalSize(ctx context.Context, files []source.File, total int64) bool {
	stored := source.TotalSize(files)
	if stored == total {
		return true
	}
	var decoded int64
	for _, size := range decodedSizes(ctx, files) {
		decoded += size
	}
	return decoded != stored && uint32(decoded) == uint32(total)
}

// decodedSizes returns the result of decodedSize for each of files.
func decodedSizes(ctx context.Context, files []source.File) []int64 {
	sizes := make([]int64, len(files))
	_ = parallel.For(context.WithoutCancel(ctx), len(files), parallel.Requests, func(_ context.Context, i int) error {
		var err error
		if sizes[i], err = decodedSize(ctx, files[i]); err != nil {
			sizes[i] = files[i].Size // the caller reports the mismatch, and reading the rows reports the error
		}
		return nil
	})
	return sizes
}

// decodedSize returns the size of a remote gzip file after decompression, and f.Size for any other file.
func decodedSize(ctx context.Context, f source.File) (int64, error) {
	const minGzipSize = 18
	if !source.IsRemote(f.Name) || f.Size < minGzipSize {
		return f.Size, nil
	}
	r, err := source.Open(ctx, f)
	if err != nil {
		return 0, err
	}
	defer r.Close()
	word := make([]byte, 4)
	_, err = r.ReadAt(word, 0)
	if errors.Is(err, source.ErrDecompressed) {
		f, err = source.Measure(ctx, f)
		return f.Size, err
	}
	if err != nil || !format.IsGzip(word) {
		return f.Size, err
	}
	_, err = r.ReadAt(word, f.Size-4)
	return int64(binary.LittleEndian.Uint32(word)), err
}
