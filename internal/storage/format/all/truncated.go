package all

import (
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// The minimum number of bytes that Format.Sniff needs to recognize a file.
const (
	shortestHeader = 16
	tarHeader      = 512
)

// FindTruncated checks whether truncation explains why files with a known extension were not recognized. It returns
// an error if the first non-empty file of any format ends before the format can be detected, and nil otherwise.
// It skips Folder and LastResort formats.
func FindTruncated(ctx context.Context, files []source.File) error {
	formats := slices.DeleteFunc(Formats(), func(f *format.Format) bool { return f.Folder || f.LastResort })
	for _, f := range formats {
		candidates := source.Filter(format.FilterByName(files, f.HasSuffix), func(file *source.File) bool { return file.Size != 0 })
		if len(candidates) == 0 {
			continue
		}
		file := &format.File{File: candidates[0]}
		if file.HasTruncatedCompression(ctx) {
			return fmt.Errorf("%s: the file is truncated: unexpected end of compressed data; copy it again", file.Name)
		}
		header := shortestHeader
		if f.Archive {
			header = tarHeader
		}
		if head, err := format.Head(ctx, file.File); err == nil && len(head) < header { // this only explains an error
			return fmt.Errorf("%s: the file is too short (%d bytes) for the %s format and is probably truncated; copy it again",
				file.Name, len(head), f.Name)
		}
	}
	return nil
}
