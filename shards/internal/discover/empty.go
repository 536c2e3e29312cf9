package discover

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/index"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// ErrEmpty is the error for a file that IsEmptied detects.
var ErrEmpty = errors.New("the file has 0 bytes and may be an incomplete copy; " +
	"copy it again, or remove it if it is meant to be empty")

// neverEmpty has the extensions of files that have a header or a footer, even without rows.
var neverEmpty = slices.Concat(compressionExts, strings.Fields(".tgz .zip .tar .parquet .arrow .feather .npy .npz"))

// IsEmptied reports whether a file has lost its content, as after a failed download or on a full disk.
// Text, JSON lines and TFRecord may have 0 bytes, unless they are compressed.
func IsEmptied(f source.File) bool {
	return f.Size == 0 && !f.Absent() && slices.Contains(neverEmpty, strings.ToLower(path.Ext(f.Name)))
}

// warnOfEmptied warns of the files that have lost their content. Some formats fail when they reach such a
// file. Those that read it to its end find no rows, and programs and saved positions rely on that.
func warnOfEmptied(ctx context.Context, read []source.File) {
	emptied := source.Filter(read, func(f *source.File) bool { return IsEmptied(*f) })
	if len(emptied) == 0 {
		return
	}
	message := fmt.Sprintf("%s is corrupt, so no rows are read from it: %v", emptied[0].Name, ErrEmpty)
	if len(emptied) > 1 {
		message += fmt.Sprintf(" (%d files have 0 bytes; run shardfeed verify to list them)", len(emptied))
	}
	format.Warn(ctx, message)
}

// warnOfEmptiedIn is warnOfEmptied for the files that an index lists.
func warnOfEmptiedIn(ctx context.Context, x *index.Index) {
	var empty []source.File
	for i, size := range x.Files.Sizes {
		if size == 0 {
			empty = append(empty, source.File{Name: x.Files.Names[i]})
		}
	}
	warnOfEmptied(ctx, empty)
}
