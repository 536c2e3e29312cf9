package compat

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// An index records whether its dataset is incomplete, for example because a shard is missing. Opening an index from
// an earlier release repeats the warning and returns the same rows.
func TestOldIndexWarnsAboutIncompleteData(t *testing.T) {
	cases := []struct{ name, pattern, rows, warning string }{
		{"gap", "*.jsonl", "[{0} {2}]", "only 2 of 3 shards"},
		{"subset", "a-[02]-*.jsonl", "[{0} {2}]", ""}, // the pattern excludes the missing shard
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

// Earlier releases counted only the first of several concatenated tar archives, and their index keeps those rows.
func TestOldIndexOfConcatenatedArchivesKeepsItsRows(t *testing.T) {
	forReleasesSince(t, eighth, func(t *testing.T, r release) {
		index := r.path("incomplete/concatenated.index")
		if _, err := os.Stat(index); err != nil {
			t.Skip("this release reads concatenated archives to their end")
		}
		rows, err := batch.Scan[struct{ Cls int }](readAll(t, index, shards.Options{Cache: t.TempDir(), Warn: func(string) {}}))
		if want := "[{7}]"; err != nil || fmt.Sprint(rows) != want {
			t.Errorf("Scan = %v, %v; want %s", rows, err, want)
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

// writeIncompleteData writes a dataset that lacks one of its three numbered shards.
func writeIncompleteData(t *testing.T, dir string) {
	writeFiles(t, dir, map[string]string{
		"a-0-of-3.jsonl": "{\"cls\": 0}\n",
		"a-2-of-3.jsonl": "{\"cls\": 2}\n",
	})
}
