package all

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

// firstColumnError returns the error of the first unreadable column, or nil. A user who selects all columns would see
// this error.
func firstColumnError(columns []format.Column) error {
	for _, c := range columns {
		if c.Fault != "" {
			return errors.New(c.Fault)
		}
	}
	return nil
}

// TestCorpus reads the public test files of each format from $SHARDFEED_CORPUS, and checks that only the expected
// files fail. See internal/testsupport/README.md.
func TestCorpus(t *testing.T) {
	dir := os.Getenv("SHARDFEED_CORPUS")
	if dir == "" {
		t.Skip("SHARDFEED_CORPUS is not set")
	}
	// wantErrors maps a substring of a file name to a substring of the expected error.
	wantErrors := map[string]string{
		"corrupt-checksum":       "checksum mismatch",
		"duplicate_fieldnames":   "duplicate column name",
		"endian/generated_union": "duplicate column name",
		"generated_decimal32":    "decimal", // newer than Arrow v15
		"generated_decimal64":    "decimal",
	}
	for _, pattern := range []string{"arrow-ipc/valid/*/*", "parquet/valid/*.parquet", "webdataset/*.t*", "tfrecord/*.tfrecord", "mds/*"} {
		t.Run(pattern, func(t *testing.T) {
			names, err := filepath.Glob(filepath.Join(dir, pattern))
			if err != nil || len(names) == 0 {
				t.Fatalf("no such files in %s: %v", dir, err)
			}
			for _, name := range names {
				if base := filepath.Base(name); base == "LICENSE" || strings.HasPrefix(base, "large_string_map") { // 2 GiB of text
					continue
				}
				want := ""
				for part, message := range wantErrors {
					if strings.Contains(filepath.ToSlash(name), part) {
						want = message
					}
				}
				parts, err := detectAndOpen(name, format.Options{})
				if err == nil {
					_, err = parttest.ReadAll(parts)
				}
				for i := 0; err == nil && i < len(parts); i++ {
					err = parts[i].Read(t.Context(), note.Discard, firstColumnError)
				}
				if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
					t.Errorf("%s: the error is %v, want %q", name, err, want)
				}
			}
		})
	}
}
