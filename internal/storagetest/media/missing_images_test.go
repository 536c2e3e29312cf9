package media_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

func TestMissingImageCountsAsOneSkippedRow(t *testing.T) {
	for name, damage := range map[string]func(dir string) error{
		"link": func(dir string) error { return os.Symlink("gone", filepath.Join(dir, "b.png")) },
		"metadata": func(dir string) error {
			return os.WriteFile(filepath.Join(dir, "metadata.csv"), []byte("file_name,n\nb.png,0\na.png,1\n"), 0o600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "link" {
				needs.Symlinks(t)
			}
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "a.png"), []byte("\x89PNG\r\n\x1a\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := damage(dir); err != nil {
				t.Fatal(err)
			}
			skipped := 0
			table, err := storage.Open(dir, storage.Options{Cache: t.TempDir(), SkipBad: 1, Skipped: func(error) { skipped++ }, Warn: func(string) {}})
			if err != nil {
				t.Fatal(err)
			}
			defer table.Close()
			if table.Len() != 1 || skipped != 1 {
				t.Errorf("got %d rows and %d skipped ones, want 1 and 1", table.Len(), skipped)
			}
		})
	}
}
