package discover

import (
	"fmt"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// BenchmarkDownloadChecks measures the checks for nested copies and DVC files on 200,000 images, in classes that reuse
// file names and sizes.
func BenchmarkDownloadChecks(b *testing.B) {
	files := make([]source.File, 200_000)
	for i := range files {
		files[i] = source.File{Name: fmt.Sprintf("/data/class%03d/%04d.bmp", i/2000, i%2000), Root: "/data", Size: 3126}
	}
	s := newSearch("/data", files)
	for b.Loop() {
		s.checkCopies(b.Context(), &Found{Files: files}, folder.Images())
		s.recordUnpulledDVCTargets(b.Context(), []config{{files: files}})
	}
}
