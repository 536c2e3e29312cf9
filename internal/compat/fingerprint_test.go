package compat

// v0.13.0 is the first release whose cursors have a fingerprint of their files, and whose results record their reading
// options. The stored hashes must keep accepting the same input, and keep rejecting another.

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// fingerprintCases returns a dataset for each form of the fingerprint. All of them read the files that writeReadings has
// written to dir.
func fingerprintCases(t *testing.T, dir string) []cursorCase {
	floats := shards.Options{Columns: []string{"level"}}
	categories := shards.Options{Columns: []string{"user"}, Types: map[string]string{"user": "category"}}
	first, second := pipeline.Files(filepath.Join(dir, "0.jsonl"), floats), pipeline.Files(filepath.Join(dir, "1.jsonl"), floats)
	return []cursorCase{
		{"files", pipeline.Files(dir, floats), pipeline.Config{}},
		{"Config.Select with accumulation", pipeline.Files(dir, floats), pipeline.Config{Select: indexesUpTo(30), Accumulation: 2}},
		{"categories", pipeline.Files(dir, categories), pipeline.Config{}},
		{"remote file", pipeline.Files(testserver.Dir(t, dir).URL+"/1.jsonl", floats), pipeline.Config{}},
		{"Concat", pipeline.Concat(first, second), pipeline.Config{}},
		{"MixNamed", pipeline.MixNamed([]pipeline.Source{{Name: "a", Data: first, Weight: 2}, {Name: "b", Data: second, Weight: 1}}, 24), pipeline.Config{}},
		{"stream", pipeline.Stream(dir, pipeline.Streaming{Options: floats, Window: 10}), pipeline.Config{}},
	}
}

func TestCursorsWithFingerprintResumeOnlyOnSameFiles(t *testing.T) {
	forReleases(t, []release{fourteenth}, func(t *testing.T, r release) {
		cursors := r.checkCursors(t, "fingerprint-cursors", fingerprintCases(t, writeReadings(t)))

		// The edit keeps the number of rows and the categories, so only the size and the contents of the file reveal it.
		dir := writeReadings(t)
		edited := strings.Replace(readText(t, filepath.Join(dir, "1.jsonl")), "12.25", "12.125", 1)
		writeFiles(t, dir, map[string]string{"1.jsonl": edited})
		want := regexp.MustCompile("the sizes of the files differ|1.jsonl changed size") // a stream names the file
		for i, c := range fingerprintCases(t, dir) {
			if _, _, err := c.open(t).Resume(cursors[i]); err == nil || !want.MatchString(err.Error()) {
				t.Errorf("%s: resuming on an edited file returned %v, want an error with %q", c.name, err, want)
			}
		}
	})
}

func TestResultsWithRecordedOptionsResumeOnlyWithSameOptions(t *testing.T) {
	dir := writeReadings(t)
	forReleases(t, []release{fourteenth}, func(t *testing.T, r release) {
		r.checkTruncatedResults(t, dir)
		const want = "the reading options differ"
		_, err := writeTruncatedResults(t, dir, r.copyFixtureDir(t, truncatedResults), 3, -1)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("resuming with another MaxLength returned %v, want an error with %q", err, want)
		}
	})
}
