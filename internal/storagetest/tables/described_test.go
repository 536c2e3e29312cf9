package tables_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// An index written by v0.5.0 stores no warnings. A token file that is shorter than its .ds.index file specifies must
// still be refused.
func TestTruncatedTokenFileIsReportedWithOldIndex(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.ds": "12345678"})
	opts := storage.Options{Cache: t.TempDir(), Tokens: 4, TokenType: batch.Uint8}
	file := downgradeIndex(t, storagetest.WriteIndex(t, dir, filepath.Join(t.TempDir(), "x.index"), opts))
	storagetest.WriteFiles(t, dir, map[string]string{"a.ds.index": "\x0c\x00\x00\x00\x00\x00\x00\x00"})
	for _, opts.CopyFiles = range []bool{false, false, true, true} {
		if _, _, err := storagetest.ReadAllWithWarnings(t, file, opts); err == nil || !strings.Contains(err.Error(), "only 8 of 12 bytes") {
			t.Errorf("CopyFiles is %t: got %v, want an error about the size", opts.CopyFiles, err)
		}
	}
	if sum, err := verify.Dataset(file, opts, nil, func(verify.Problem) {}); sum.Bad == 0 && err == nil {
		t.Errorf("Verify returns %+v and %v, want a bad file or an error", sum, err)
	}
}
