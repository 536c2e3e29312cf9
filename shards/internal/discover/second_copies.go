package discover

import (
	"bytes"
	"context"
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
	maxComparedBytes = 64 << 10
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
		if s.haveSameContents(ctx, *c.Original, *c.Copy) {
			s.warnAndRecord(ctx, c.Warning(len(suspects)-i-1))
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

// haveSameContents compares a part of two files that have the same size. After maxComparedPairs calls, it returns
// false without reading.
func (s *search) haveSameContents(ctx context.Context, a, b source.File) bool {
	if s.comparedPairs == maxComparedPairs {
		return false
	}
	s.comparedPairs++
	first, err := readMiddle(ctx, a) // runSearch reports a storage failure, and the reader any other error
	if err != nil {
		return false
	}
	second, err := readMiddle(ctx, b) // likewise
	return err == nil && bytes.Equal(first, second)
}

// readMiddle returns up to maxComparedBytes from the middle of f, because different recordings and images often begin
// with the same silence or border.
func readMiddle(ctx context.Context, f source.File) ([]byte, error) {
	key := f
	key.Name += "#middle" // the plain name is the cache key for the file's first bytes
	return source.Head(ctx, key, func() ([]byte, error) {
		r, err := source.Open(source.WithPeeking(ctx), f)
		if err != nil {
			return nil, err
		}
		defer r.Close()
		middle := make([]byte, min(f.Size, maxComparedBytes))
		_, err = io.ReadFull(io.NewSectionReader(r, (f.Size-int64(len(middle)))/2, int64(len(middle))), middle)
		return middle, err
	})
}
