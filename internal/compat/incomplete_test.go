package compat

import (
	"archive/tar"
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// An index records whether its dataset is incomplete, for example because a shard is missing. Opening an index from
// an earlier release repeats the warning and returns the same rows.
func TestOldIndexWarnsAboutIncompleteData(t *testing.T) {
	cases := []struct{ name, pattern, rows, warning string }{
		{"gap", "*.jsonl", "[{0} {2}]", "only 2 of 3 shards"},
		{"subset", "a-[02]-*.jsonl", "[{0} {2}]", ""}, // the pattern excludes the missing shard
		{"concatenated", "*.tar", "[{7}]", "after its end marker"},
	}
	forReleasesSince(t, eighth, func(t *testing.T, r release) {
		if r.isRecording() {
			writeIncompleteData(t, r.path("incomplete/data"))
		}
		for _, c := range cases {
			t.Run(c.name, func(t *testing.T) {
				index := r.path("incomplete/" + c.name + ".index")
				quiet := shards.Options{Cache: t.TempDir(), Warn: func(string) {}}
				if r.isRecording() {
					_, err := shards.WriteIndex(r.path("incomplete/data/"+c.pattern), index, shards.IndexOptions{Options: quiet})
					check(t, err)
				}
				got := collectOpenWarnings(t, index)
				if c.warning == "" && got != "" {
					t.Errorf("Open warned %q, want no warning", got)
				}
				if !strings.Contains(got, c.warning) {
					t.Errorf("Open warned %q, want a warning that contains %q", got, c.warning)
				}
				rows, err := batch.Scan[struct{ Cls int }](readAll(t, index, quiet))
				if err != nil || fmt.Sprint(rows) != c.rows {
					t.Errorf("Scan = %v, %v; want %s", rows, err, c.rows)
				}
			})
		}
	})
}

// collectOpenWarnings opens the dataset at path without reading any rows, and returns the warnings, one per line.
func collectOpenWarnings(t *testing.T, path string) (warnings string) {
	table, err := shards.Open(path, shards.Options{Cache: t.TempDir(), Warn: func(message string) { warnings += message + "\n" }})
	check(t, err)
	check(t, table.Close())
	return warnings
}

// writeIncompleteData writes a dataset that lacks one of its three numbered shards, and a file that consists of two
// concatenated tar archives.
func writeIncompleteData(t *testing.T, dir string) {
	var archive strings.Builder
	w := tar.NewWriter(&archive)
	check(t, w.AddFS(fstest.MapFS{"0.cls": {Data: []byte("7")}}))
	check(t, w.Close())
	writeFiles(t, dir, map[string]string{
		"a-0-of-3.jsonl": "{\"cls\": 0}\n",
		"a-2-of-3.jsonl": "{\"cls\": 2}\n",
		"b.tar":          strings.Repeat(archive.String(), 2),
	})
}
