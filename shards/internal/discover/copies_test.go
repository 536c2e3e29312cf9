package discover

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/folder"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// TestDuplicateImageWarning checks that two images are reported as duplicates only if one is a compressed version of
// the other, such as b.jpg and b.jpg.gz, even when other files precede them.
func TestDuplicateImageWarning(t *testing.T) {
	for names, want := range map[string]string{
		"a.jpg a.png b.jpg b.txt":     "",
		"a.jpg b.jpg.gz":              "",
		"a.jpg b.jpg b.jpg.gz c.jpg":  "d/b.jpg and d/b.jpg.gz",
		"a.jpg b.png c.png c.png.zst": "d/c.png and d/c.png.zst",
	} {
		var files []source.File
		for name := range strings.FieldsSeq(names) {
			files = append(files, source.File{Name: "d/" + name, Size: 1, Root: "d"})
		}
		got := ""
		ctx := format.WithWarn(t.Context(), func(message string) { got, _, _ = strings.Cut(message, " seem to be copies") })
		newSearch("d", files).warnDuplicateFiles(ctx, folder.Images(), files)
		if got != want {
			t.Errorf("%s: the copies are %q, want %q", names, got, want)
		}
	}
}

func TestChecksForCopiesReadFewPairs(t *testing.T) {
	dir := t.TempDir()
	for i := range 50 { // each pair has the same size, but other contents
		for name, text := range map[string]string{"%d.csv": "x\n1\n", "%d (1).csv": "x\n2\n"} {
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf(name, 100+i)), []byte(text), 0o666); err != nil {
				t.Fatal(err)
			}
		}
	}
	s, _, err := runSearch(t.Context(), dir, Options{Unread: func(string) {}}, false)
	if err != nil || s.comparedPairs != 8 || s.warnings != nil {
		t.Errorf("compared %d pairs, with the warnings %q and %v; want 8 and none", s.comparedPairs, s.warnings, err)
	}
}
