package view

import (
	"path/filepath"
	"runtime"
	"testing"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
)

// Checkpoints store the short names of their sources, so these must not depend on the system.
func TestShortNamesAreEqualOnAllSystems(t *testing.T) {
	names := map[string]string{
		filepath.FromSlash("/mnt/books/train/*.parquet"): "books",
		filepath.FromSlash("corpus/code/"):               "code",
		filepath.FromSlash("/data/train"):                "data",
		`s3://bucket/a\b/train`:                          `a\b`,
	}
	if runtime.GOOS == "windows" {
		names[`C:\data\train`] = "data"
		names[`\\server\books\train`] = "books"
	}
	for path, want := range names {
		if got := shortName(redact.DatasetName(path)); got != want {
			t.Errorf("the short name of %s is %q, want %q", path, got, want)
		}
	}
}
