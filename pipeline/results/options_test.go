package results

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// newTokenJob returns a job of 12 token lists that are truncated to 2 tokens, and the path of its input.
func newTokenJob(t *testing.T) (testJob, string) {
	path := filepath.Join(t.TempDir(), "tokens.jsonl")
	must(t, os.WriteFile(path, []byte(strings.Repeat("{\"tokens\": [1, 2, 3]}\n{\"tokens\": [4]}\n", 6)), 0o666))
	j := newJob(t, 0)
	j.input = files(path)
	j.reading.Pad, j.reading.MaxLength = map[string]float64{"tokens": 0}, 2
	return j, path
}

func TestResumeWithOtherReadingOptionsIsRefused(t *testing.T) {
	j, path := newTokenJob(t)
	j.runUntil(t, 1)
	for name, change := range map[string]func(*testJob){
		"MaxLength": func(j *testJob) { j.reading.MaxLength = 3 },
		"Pad":       func(j *testJob) { j.reading.Pad = map[string]float64{"tokens": -1} },
		"Images":    func(j *testJob) { j.reading.Images = pipeline.Images{Encoded: true} },
		"the source's options": func(j *testJob) {
			j.input = pipeline.Files(path, shards.Options{Types: map[string]string{"tokens": "int32"}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			changed := j
			change(&changed)
			changed.checkRejected(t, "reading options differ")
		})
	}

	// These options change no row.
	j.ranks, j.reading.Workers, j.reading.Cache = 2, 3, t.TempDir()
	j.reading.SkipBad, j.reading.DropBad = 5, true
	must(t, j.run(t.Context()))
	checkRows(t, j.out, 12)
}

func TestRanksWithOtherReadingOptionsAreRefused(t *testing.T) {
	j, _ := newTokenJob(t)
	j.ranks = 2
	j.onRank = func(j *testJob) { j.reading.MaxLength += j.reading.Rank }
	checkErrorContains(t, j.run(t.Context()), "ranks 0 and 1 have different reading options")
}
