package shards_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// An index written by v0.5.0 stores no warnings. A token file that is shorter than its .ds.index file specifies must
// still cause a warning and fail verification.
func TestTruncatedTokenFileIsReportedWithOldIndex(t *testing.T) {
	dir := writeFiles(t, t.TempDir(), map[string]string{"a.ds": "12345678"})
	opts := shards.Options{Cache: t.TempDir(), Tokens: 4, TokenType: batch.Uint8}
	file := downgradeIndex(t, writeIndex(t, dir, filepath.Join(t.TempDir(), "x.index"), opts))
	writeFiles(t, dir, map[string]string{"a.ds.index": "\x0c\x00\x00\x00\x00\x00\x00\x00"})
	for _, opts.CopyFiles = range []bool{false, false, true, true} {
		heard := make(chan string, 8)
		opts.Warn = func(message string) { heard <- message }
		readInt64Column(t, mustOpen(t, file, opts), "tokens", 1)
		if len(heard) != 1 || !strings.Contains(<-heard, "only 8 of 12 bytes") {
			t.Errorf("CopyFiles is %t, and the one warning about the size is missing", opts.CopyFiles)
		}
	}
	if sum, err := shards.VerifyWith(file, opts, nil, func(shards.Problem) {}); sum.Bad != 1 || err != nil {
		t.Errorf("Verify returns %+v and %v, want one bad file", sum, err)
	}
}
