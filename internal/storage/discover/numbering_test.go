package discover

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// TestShardNumberingCheckIgnoresImages checks that, in an image folder, a gap in names like "a-0-of-3" raises a
// doubt for zip archives, but not for individual images.
func TestShardNumberingCheckIgnoresImages(t *testing.T) {
	for names, want := range map[string]int{
		"page-1-of-3.png page-1-of-4.png": 0,
		"a-0-of-2.zip a-1-of-2.zip":       0,
		"a-0-of-3.zip a-1-of-3.zip":       1,
	} {
		var files []source.File
		for name := range strings.FieldsSeq(names) {
			files = append(files, source.File{Name: "d/" + name, Size: 1, Root: "d"})
		}
		s := newSearch("d", files)
		if s.checkNumbering(config{}, folder.Images(), files); len(s.doubts) != want {
			t.Errorf("%s: got the doubts %v, want %d", names, s.doubts, want)
		}
	}
}
