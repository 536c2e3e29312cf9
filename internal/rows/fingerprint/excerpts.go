package fingerprint

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
)

// This file hashes excerpts of local files. The amount that it reads is bounded, so it can miss an edit that keeps the
// size of a file.

const (
	maxFilesRead = 32      // the files are evenly spaced, and include the first and the last
	maxBytesRead = 1 << 20 // divided equally among the files that are read
)

// hashExcerpts returns a hash of excerpts of the first n files, or "" if they cannot be read.
func (d Dataset) hashExcerpts(n int) string {
	if slices.ContainsFunc(d.listings, func(l *Listing) bool { return l.Hash == nil }) {
		return ""
	}
	sums := make([][]byte, min(n, maxFilesRead))
	// The reads run concurrently, since each takes a round trip on a network file system. Listing.Hash has the context.
	err := parallel.For(context.Background(), len(sums), len(sums), func(_ context.Context, k int) (err error) {
		listing, i := d.locate(int(int64(k) * int64(n-1) / int64(max(1, len(sums)-1))))
		sums[k], err = listing.hashFile(i, maxBytesRead/int64(len(sums)))
		return err
	})
	if err != nil { // the file may never be needed, or its rows may be skipped
		fault.WarnIfUnchecked(d.warn, "the contents of the files for saved states", err)
		return ""
	}
	all := newHasher()
	for _, sum := range sums {
		all.addText(string(sum))
	}
	return all.sum()
}

// locate converts the index of a file in the whole dataset to a table and an index in that table.
func (d Dataset) locate(index int) (*Listing, int) {
	table := 0
	for ; index >= d.listings[table].Len; table++ {
		index -= d.listings[table].Len
	}
	return d.listings[table], index
}

// hashFile hashes file i if it has at most limit bytes, and otherwise that many bytes from its start, middle and end.
func (l *Listing) hashFile(i int, limit int64) ([]byte, error) {
	_, size := l.File(i)
	if size == 0 { // includes pipes, which can be read only once
		return nil, nil
	}
	return l.Hash(i, fmt.Sprint("excerpts of ", limit), func(file io.ReaderAt) ([]byte, error) { return hashContents(file, size, limit) })
}

func hashContents(file io.ReaderAt, size, limit int64) ([]byte, error) {
	start, err := skipVolatileHeader(file, size)
	if err != nil {
		return nil, err
	}
	offsets, length := []int64{start}, size-start
	if length > limit {
		length = limit / 3
		offsets = []int64{start, (start + size - length) / 2, size - length}
	}
	hash, excerpt := sha256.New(), make([]byte, length)
	for _, offset := range offsets {
		if _, err := io.ReadFull(io.NewSectionReader(file, offset, length), excerpt); err != nil {
			return nil, err
		}
		hash.Write(excerpt)
	}
	return hash.Sum(nil), nil
}

// skipVolatileHeader returns the length of a header that can differ between two files with the same rows, or 0. Such
// files are common when each machine of a job prepares the data itself.
func skipVolatileHeader(file io.ReaderAt, size int64) (int64, error) {
	head := make([]byte, 8)
	if size < int64(len(head)) {
		return 0, nil
	}
	if _, err := io.ReadFull(io.NewSectionReader(file, 0, size), head); err != nil {
		return 0, err
	}
	if isGzip := bytes.HasPrefix(head, []byte{0x1f, 0x8b, 8}); isGzip { // the header has the time of compression
		return int64(len(head)), nil
	}
	// An Arrow stream begins with the length of its schema, in which Hugging Face datasets stores an ID for each run
	// of Dataset.map.
	schemaEnd := int64(len(head)) + int64(binary.LittleEndian.Uint32(head[4:]))
	if isArrowStream := bytes.HasPrefix(head, []byte{0xff, 0xff, 0xff, 0xff}); isArrowStream && schemaEnd < size {
		return schemaEnd, nil
	}
	return 0, nil
}
