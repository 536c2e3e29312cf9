package conformance_test

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/internal/format/internal/parttest"
	"github.com/shardfeed/shardfeed/shards/internal/scan/streamtest"
)

// TestTFRecordStreamWithChangingFeatures streams two files, the first of which has only the text feature "x". The
// second file may add features, but reading fails if it lacks a selected column or if "x" is no longer valid UTF-8.
func TestLaterFeatures(t *testing.T) {
	onlyX := []string{"x"}
	for _, c := range []struct {
		later   string
		columns []string
		want    string // substring of the error, or "" for success
	}{
		{recordOf("x", "b") + recordOf("y", "c"), nil, ""},
		{recordOf("x", "b") + recordOf("y", "c"), onlyX, ""},
		{recordOf("y", "c"), onlyX, `is missing column "x"`},
		{recordOf("x", "\xff"), nil, "shardfeed index"},
	} {
		dir := t.TempDir()
		parttest.Write(t, dir, "a.tfrecord", recordOf("x", "a"), "b.tfrecord", c.later)
		s, err := shards.OpenStream(dir, shards.Options{Columns: c.columns, Nulls: true, SkipBad: 9})
		if err != nil {
			t.Fatal(err)
		}
		_, err = streamtest.Scan(t.Context(), s, streamtest.Names(s), shards.Span{}, shards.WindowLimit{})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("got the error %v, want %q", err, c.want)
		}
		s.Close()
	}
}
