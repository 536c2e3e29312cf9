package conformance_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

// A feature is read as images only if the dataset has at least one image in it, in any file.
func TestTFRecordEmptyValuesAreNotImages(t *testing.T) {
	empty, image, text := encodeTFRecord("x", ""), encodeTFRecord("x", parttest.PNG), encodeTFRecord("x", "a")
	for name, c := range map[string]struct {
		files []string
		kind  string
	}{
		"always empty":     {[]string{empty, empty}, "binary"},
		"empty and text":   {[]string{empty + text}, "string"},
		"late image":       {[]string{strings.Repeat(empty, format.BlockBytes/8) + image}, "image"},
		"empty file first": {[]string{empty, empty, image}, "image"},
		"empty file last":  {[]string{image, empty}, "image"},
		"text file first":  {[]string{text, empty}, "string"},
		"text file last":   {[]string{empty, empty, text}, "string"},
		"large empty file": {[]string{empty, empty, strings.Repeat(empty, format.BlockBytes/8), text}, "string"},
		"text and bytes":   {[]string{text, empty, encodeTFRecord("x", "\xff")}, "binary"},
		"text and images":  {[]string{empty, text, image}, "binary"},
	} {
		t.Run(name, func(t *testing.T) {
			dir, cache := t.TempDir(), t.TempDir()
			for i, content := range c.files {
				if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i, ".tfrecord")), []byte(content), 0o666); err != nil {
					t.Fatal(err)
				}
			}
			for _, state := range []string{"empty", "filled"} {
				table, err := storage.Open(dir, storage.Options{Cache: cache})
				if err != nil {
					t.Fatal(err)
				}
				if got := table.Columns()[0].Kind; got != c.kind {
					t.Errorf("%s cache: the column has the kind %q, want %q", state, got, c.kind)
				}
				if err := table.Close(); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}
