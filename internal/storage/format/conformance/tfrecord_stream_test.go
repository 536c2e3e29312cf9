package conformance_test

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
	"github.com/shardfeed/shardfeed/internal/storagetest/streamtest"
)

// TestTFRecordStreamWithChangingFeatures streams two files, the first of which has only the text feature "x". The
// second file may add features, but reading fails if it lacks a selected column or if "x" is no longer valid UTF-8.
func TestTFRecordStreamWithChangingFeatures(t *testing.T) {
	onlyX := []string{"x"}
	for _, c := range []struct {
		later   string
		columns []string
		want    string // substring of the error, or "" for success
	}{
		{encodeTFRecord("x", "b") + encodeTFRecord("y", "c"), nil, ""},
		{encodeTFRecord("x", "b") + encodeTFRecord("y", "c"), onlyX, ""},
		{encodeTFRecord("y", "c"), onlyX, `is missing column "x"`},
		{encodeTFRecord("x", "\xff"), nil, "shardfeed index"},
	} {
		dir := t.TempDir()
		parttest.Write(t, dir, "a.tfrecord", encodeTFRecord("x", "a"), "b.tfrecord", c.later)
		s, err := storage.OpenStream(dir, storage.Options{Columns: c.columns, Nulls: true, SkipBad: 9})
		if err != nil {
			t.Fatal(err)
		}
		_, err = streamtest.Scan(t.Context(), s, streamtest.Names(s), storage.Span{}, storage.WindowLimit{})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("got the error %v, want %q", err, c.want)
		}
		s.Close()
	}
}
