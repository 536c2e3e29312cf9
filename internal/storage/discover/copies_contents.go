package discover

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Limits on the reads of the check for copies in a search.
const (
	maxComparedPairs = 8
	glanceBytes      = 64 << 10  // enough to tell most files apart
	confirmBytes     = 256 << 20 // smaller files are compared in full before they are called copies
	excerptBytes     = 4 << 20   // larger files are compared at their beginning, middle and end
)

// haveSameContents compares two files, after decompressing them. After maxComparedPairs calls, it returns false without
// reading. The members of an archive are never read, because its directory has their checksums.
func (s *search) haveSameContents(ctx context.Context, pair filePair) bool {
	if pair.copy.IsMember() {
		return pair.copy.Size == pair.original.Size && pair.copy.Tag == pair.original.Tag
	}
	if s.comparedPairs == maxComparedPairs {
		return false
	}
	s.comparedPairs++
	decompresses := isCompressed(pair.original.Name) || isCompressed(pair.copy.Name)
	agreeIn := func(ranges ...byteRange) bool {
		a, err := digestRanges(ctx, *pair.original, decompresses, ranges) // runSearch reports a storage failure, and the reader any other error
		if err != nil {
			return false
		}
		b, err := digestRanges(ctx, *pair.copy, decompresses, ranges) // an error is reported in the same way
		return err == nil && bytes.Equal(a, b)
	}
	size := pair.copy.Size
	middle := func(n int64) byteRange { return byteRange{(size - n) / 2, n} }
	switch {
	case decompresses:
		return agreeIn(byteRange{0, glanceBytes}) && agreeIn(byteRange{0, confirmBytes})
	case size > glanceBytes && !agreeIn(middle(glanceBytes)): // recordings and images often begin with the same silence or border
		return false
	case size <= confirmBytes:
		return agreeIn(byteRange{0, size})
	}
	return agreeIn(byteRange{0, excerptBytes}, middle(excerptBytes), byteRange{size - excerptBytes, excerptBytes})
}

type byteRange struct{ offset, size int64 }

// digestRanges returns a hash of the given ranges of f. If decompresses is set, there must be one range, at the start
// of the decompressed contents. The result for a remote or mounted file is cached.
func digestRanges(ctx context.Context, f source.File, decompresses bool, ranges []byteRange) ([]byte, error) {
	read := func() ([]byte, error) {
		in, err := openRanges(source.WithPeeking(ctx), f, decompresses, ranges)
		if err != nil {
			return nil, err
		}
		defer in.Close()
		digest := xxh3.New()
		_, err = io.CopyBuffer(digest, in, make([]byte, min(f.Size, excerptBytes)+1))
		sum := digest.Sum128().Bytes()
		return sum[:], err
	}
	kind := fmt.Sprint("digest ", decompresses, ranges)
	if !source.IsRemote(f.Name) {
		return source.CachedIfMounted(ctx, kind, f, read)
	}
	key := f
	key.Name += "#" + kind // the plain name is the cache key for the file's first bytes
	return source.Head(ctx, key, read)
}

func openRanges(ctx context.Context, f source.File, decompresses bool, ranges []byteRange) (io.ReadCloser, error) {
	if decompresses {
		in, err := (&format.File{File: f}).OpenSequential(ctx)
		if err != nil {
			return nil, err
		}
		return format.ReadCloser(io.LimitReader(in, ranges[0].size), in), nil
	}
	r, err := source.Open(ctx, f)
	if err != nil {
		return nil, err
	}
	var parts []io.Reader
	for _, part := range ranges {
		parts = append(parts, io.NewSectionReader(r, part.offset, part.size))
	}
	return format.ReadCloser(io.MultiReader(parts...), r), nil
}

// hasRows reports whether a file of the format f may contain rows. Writers leave parts with only a header, which are
// all equal.
func hasRows(ctx context.Context, notes note.Sink, f *format.Format, file source.File) bool {
	if f.Folder {
		return true
	}
	if format.HasSuffix(file.Name, []string{".parquet", ".arrow", ".feather"}) {
		parts, err := f.Parts(ctx, notes, &format.Set{Files: []source.File{file}})
		return err != nil || slices.ContainsFunc(parts, func(p format.Part) bool { return p.Rows != 0 })
	}
	head, err := format.Head(ctx, file)
	if err != nil { // the reader reports it
		return false
	}
	isWhole := len(head) < 4096 // the most that format.Head returns
	head = bytes.Trim(format.DecodeBytes(head), " \t\r\n")
	switch format.Ext(file.Name) {
	case ".csv", ".tsv":
		return bytes.ContainsAny(head, "\r\n") || !isWhole
	case ".json", ".jsonl":
		return len(bytes.Trim(head, "[] \t\r\n")) > 0
	case ".tar":
		return len(bytes.Trim(head, "\x00")) > 0
	}
	return len(head) > 0
}
