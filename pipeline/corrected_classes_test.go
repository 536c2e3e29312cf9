package pipeline_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// A cursor of v0.13.0 has the same fingerprint of the files, but lacks the mark of the corrected classes.
func TestCursorFromBeforeCorrectedClassesNeedsAllowChanges(t *testing.T) {
	dir := t.TempDir()
	for _, class := range []string{"ant", "bee"} {
		images := filepath.Join(dir, class, "images")
		if err := os.MkdirAll(images, 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(images, "0.wav"), []byte("RIFF\x24\x00\x00\x00WAVEfmt "+class), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	for pattern, isCorrected := range map[string]bool{"/*/*/*.wav": true, "": false} {
		data := pipeline.Files(dir+pattern, shards.Options{Cache: t.TempDir(), Columns: []string{"label"}})
		cursor := mustOpen(t, data, pipeline.Config{BatchSize: 1}).Cursor(batch.Step{})
		if _, _, err := mustOpen(t, data, pipeline.Config{BatchSize: 1}).Resume(cursor); err != nil {
			t.Errorf("%q: a new cursor is refused: %v", pattern, err)
		}
		cursor.Order = strings.Replace(cursor.Order, " rules=14", "", 1)
		_, _, err := mustOpen(t, data, pipeline.Config{BatchSize: 1}).Resume(cursor)
		if isRefused := err != nil && strings.Contains(err.Error(), "a pattern now has the same classes"); isRefused != isCorrected {
			t.Errorf("%q: got the error %v for a cursor of v0.13.0", pattern, err)
		}
		if _, step, err := mustOpen(t, data, pipeline.Config{BatchSize: 1, AllowChanges: true}).Resume(cursor); step != 1 || err != nil {
			t.Errorf("%q: with AllowChanges, got step %d and the error %v", pattern, step, err)
		}
	}
}
