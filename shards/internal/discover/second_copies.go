package discover

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"path"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/folder"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Limits on the reads of all checks for copies in a search.
const (
	maxComparedPairs = 8
	glanceBytes      = 64 << 10 // enough to tell most files apart
	confirmBytes     = 12 << 20 // smaller files are compared in full before they are called copies
)

// warnSecondCopy warns if a selected file repeats another under a name such as "train (1).csv". Both are still read,
// because saved iterator states count their rows.
func (s *search) warnSecondCopy(ctx context.Context, f *format.Format, selected []source.File) {
	if s.isExplicitFileList() || f.HasManifest {
		return
	}
	suspects := format.FindSecondCopies(selected, s.base)
	if len(suspects) == 0 { // most datasets need no further pass over their files
		return
	}
	if files := filesThatAddRows(f, selected); len(files) < len(selected) {
		suspects = format.FindSecondCopies(files, s.base)
	}
	for i, c := range suspects {
		if s.isCopy(ctx, c.Pairs) {
			s.warnAndRecord(ctx, c.Warning(suspects[i+1:]))
			return
		}
	}
}

// filesThatAddRows returns the selected files of which a copy would be read too. Where metadata files define the rows,
// only they count.
func filesThatAddRows(f *format.Format, selected []source.File) []source.File {
	if f.Folder && folder.HasMetadata(selected) {
		return format.FilterByName(selected, func(name string) bool { return strings.HasPrefix(path.Base(name), "metadata.") })
	}
	return f.RowFiles(selected)
}

// isCopy reports whether a few evenly spaced files match their originals.
func (s *search) isCopy(ctx context.Context, pairs []format.FilePair) bool {
	n := min(len(pairs), maxComparedFiles)
	for i := range n {
		if !s.haveSameContents(ctx, pairs[i*len(pairs)/n]) {
			return false
		}
	}
	return true
}

// haveSameContents compares two files, or parts of them if they are large. After maxComparedPairs calls, it returns
// false without reading.
func (s *search) haveSameContents(ctx context.Context, pair format.FilePair) bool {
	if s.comparedPairs == maxComparedPairs {
		return false
	}
	s.comparedPairs++
	agreeIn := func(ranges ...byteRange) bool {
		a, err := digestRanges(ctx, *pair.Original, ranges) // runSearch reports a storage failure, and the reader any other error
		if err != nil {
			return false
		}
		b, err := digestRanges(ctx, *pair.Copy, ranges) // an error is reported in the same way
		return err == nil && bytes.Equal(a, b)
	}
	size := pair.Copy.Size
	middle := func(n int64) byteRange { return byteRange{(size - n) / 2, n} }
	switch {
	case size > glanceBytes && !agreeIn(middle(glanceBytes)): // recordings and images often begin with the same silence or border
		return false
	case size <= confirmBytes:
		return agreeIn(byteRange{0, size})
	}
	const third = confirmBytes / 3
	return agreeIn(byteRange{0, third}, middle(third), byteRange{size - third, third})
}

type byteRange struct{ offset, size int64 }

// digestRanges returns a hash of the given ranges of f. The result for a remote file is cached.
func digestRanges(ctx context.Context, f source.File, ranges []byteRange) ([]byte, error) {
	key := f
	key.Name += fmt.Sprint("#", ranges) // the plain name is the cache key for the file's first bytes
	return source.Head(ctx, key, func() ([]byte, error) {
		r, err := source.Open(source.WithPeeking(ctx), f)
		if err != nil {
			return nil, err
		}
		defer r.Close()
		digest := sha256.New()
		for _, part := range ranges {
			content := make([]byte, part.size)
			if _, err := io.ReadFull(io.NewSectionReader(r, part.offset, part.size), content); err != nil {
				return nil, err
			}
			digest.Write(content)
		}
		return digest.Sum(nil), nil
	})
}
