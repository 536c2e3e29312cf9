package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// stage describes the data and batch settings for one phase of a training run. Each rank saves a cursor at the end of
// the phase.
type stage struct {
	data                 pipeline.Dataset
	order                string
	global, accumulation int
	batches              int // the number of batches that each rank reads
	skipped              int // the number of batches that each rank skips first
	skipBad              int
	buckets              bool // whether the data is bucketed, which rules out gradient accumulation
	isCorrected          bool // whether earlier releases rounded a share of the mixture by more than 1%
}

func (s stage) corrected() stage {
	s.isCorrected = true
	return s
}

type runCase struct {
	name   string
	stages []stage
}

// copyWithEditedFile copies a directory created by writeTexts, and returns the new path. In the copy, the first file
// has longer texts and one extra row.
func copyWithEditedFile(t *testing.T, dir string) string {
	repaired := filepath.Join(t.TempDir(), filepath.Base(dir))
	check(t, os.CopyFS(repaired, os.DirFS(dir)))
	file := filepath.Join(repaired, "0.jsonl")
	text := strings.ReplaceAll(readText(t, file), `word "`, `word word "`) + `{"id": 99999, "text": "word "}` + "\n"
	check(t, os.WriteFile(file, []byte(text), 0o666))
	return repaired
}

func trainingRunCases(t *testing.T) []runCase {
	web := writeTexts(t, "web", 4, 60, 9)
	code := writeTexts(t, "code", 3, 40, 9)
	books := writeTokenDataset(t, "books", 90, 8, 30_000)
	notes := writeTokenDataset(t, "notes", 50, 7, 40_000)
	streaming := pipeline.Streaming{Transform: tokenize, Lanes: 2, Window: 20}
	packed := func(path string, length int) pipeline.Dataset {
		return pipeline.Stream(path, streaming).Pack(pipeline.Packing{Length: length})
	}
	mix := func(first, second pipeline.Dataset, weight float64, length int) pipeline.Dataset {
		return pipeline.MixNamed([]pipeline.Source{{Name: "a", Data: first, Weight: weight}, {Name: "b", Data: second, Weight: 1}}, length)
	}
	steps := func(data pipeline.Dataset) stage { return stage{data: data, global: 8, accumulation: 2, batches: 6} }
	begun := steps(packed(web, 32))
	filtered := pipeline.Stream(web, pipeline.Streaming{Transform: newFilteringTokenizer(3), Lanes: 2, Window: 20})
	skipping := begun
	skipping.skipped = 10
	return []runCase{
		{"dataset", []stage{steps(books)}},
		{"dataset, within a step", []stage{{data: books, global: 12, accumulation: 3, batches: 4}}},
		{"dataset, before a short step", []stage{{data: notes, order: "streaming", global: 12, accumulation: 3, batches: 12}}},
		{"dataset, other global batch", []stage{steps(books), {data: books, global: 12, accumulation: 3, batches: 6}}},
		{"datasets, other weights", []stage{steps(mix(books, notes, 3, 80)), steps(mix(books, notes, 0.5, 80)).corrected()}},
		{"stream", []stage{steps(pipeline.Stream(web, streaming))}},
		{"stream, within a step", []stage{{data: packed(web, 32), global: 12, accumulation: 3, batches: 4}}},
		{"stream with epochs", []stage{steps(pipeline.Stream(web, pipeline.Streaming{Length: 20}))}},
		{"other transform", []stage{steps(pipeline.Stream(web, streaming)), steps(filtered)}},
		{"other transform, packed", []stage{begun, steps(filtered.Pack(pipeline.Packing{Length: 32}))}},
		{"other packed length", []stage{begun, steps(packed(web, 48))}},
		{"other global batch", []stage{begun, {data: begun.data, global: 10, accumulation: 1, batches: 3}}},
		{"repaired file", []stage{begun, steps(packed(copyWithEditedFile(t, web), 32))}},
		{"skip", []stage{begun, skipping}},
		{"change after a skip", []stage{skipping, steps(packed(web, 48))}},
		{"streams, other weights", []stage{steps(mix(begun.data, packed(code, 32), 3, 0)), steps(mix(begun.data, packed(code, 32), 0.5, 0))}},
		{"stream beside a dataset", []stage{steps(mix(begun.data, books.Pack(pipeline.Packing{Length: 32}), 2, 0))}},
	}
}

// runOnRanks runs the stage with the given world size, resuming from the cursors in from. It returns each rank's new
// cursor, and text lines that describe the batches and the amount of data consumed.
func (s stage) runOnRanks(t *testing.T, world int, from []sampler.Cursor, allowChanges bool) (after []sampler.Cursor, lines []string) {
	var joined sampler.Cursor
	if from != nil {
		var err error
		joined, err = pipeline.JoinCursors(from...)
		check(t, err)
	}
	for rank := range world {
		cfg := pipeline.Config{GlobalBatch: s.global, Accumulation: s.accumulation, Rank: rank, World: world, Order: s.order}
		cfg.Seed = 1<<63 + 5
		cfg.AllowChanges = allowChanges
		cfg.SkipBad = s.skipBad
		cfg.Warn = func(string) {}
		p, err := s.data.Open(t.Context(), cfg)
		check(t, err)
		epoch, skip, err := p.Resume(joined)
		check(t, err)
		cursor, rows := readStepsAt(t, p, epoch, skip+s.skipped, s.batches)
		check(t, p.Close())
		after = append(after, cursor)
		lines = append(lines, fmt.Sprintf("rank %d of %d:%s", rank, world, rows))
	}
	return after, append(lines, describeConsumed(t, after))
}

func (s stage) checkNeedsAllowChanges(t *testing.T, saved sampler.Cursor) {
	p, err := s.data.Open(t.Context(), pipeline.Config{GlobalBatch: s.global, Seed: saved.Seed})
	check(t, err)
	if _, _, err := p.Resume(saved); err == nil || !strings.Contains(err.Error(), "now gets its share") {
		t.Errorf("Resume = %v, want an error about the corrected share", err)
	}
	check(t, p.Close())
}

func describeConsumed(t *testing.T, cursors []sampler.Cursor) string {
	sources, err := pipeline.Consumed(cursors...)
	check(t, err)
	line := "consumed:"
	for _, s := range sources {
		line += fmt.Sprintf(" %q has %d rows, %d passes, %d tokens, %d padding;", s.Name, s.Rows, s.Passes, s.Tokens, s.Padding)
	}
	return line
}

// recordCursors runs all stages of c on two ranks, and returns the cursors saved after each stage, encoded as JSON.
func recordCursors(t *testing.T, c runCase) string {
	var all [][]sampler.Cursor
	var cursors []sampler.Cursor
	for i, s := range c.stages {
		cursors, _ = s.runOnRanks(t, 2, cursors, i > 0)
		all = append(all, cursors)
	}
	text, err := json.Marshal(all)
	check(t, err)
	return string(text)
}

// Resuming from cursors that an earlier release saved yields the same rows and consumption counts as in that release,
// with the same or a different world size. The cases cover gradient accumulation, skipped steps, and streams that
// change before or at the point of resuming.
func TestTrainingRunsResumeFromOldState(t *testing.T) {
	forReleasesSince(t, fourth, func(t *testing.T, r release) { checkResumedRunsMatchFixture(t, r, "runs", trainingRunCases(t)) })
}

func checkResumedRunsMatchFixture(t *testing.T, r release, fixture string, cases []runCase) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	var cursors []string
	if r.isRecording() {
		for _, c := range cases {
			cursors = append(cursors, recordCursors(t, c))
		}
	}
	var got []string
	for i, text := range r.fixtureLines(t, fixture+".jsonl", cursors) {
		var saved [][]sampler.Cursor
		check(t, json.Unmarshal([]byte(text), &saved))
		c, last := cases[i], len(saved)-1
		resume := func(how string, s stage, world int, from []sampler.Cursor, allowChanges bool) {
			s.batches = 12
			if s.isCorrected && !allowChanges {
				s.checkNeedsAllowChanges(t, from[0])
			}
			_, lines := s.runOnRanks(t, world, from, allowChanges || s.isCorrected)
			for _, line := range lines {
				if s.isCorrected { // the released rows were wrong
					got = append(got, r.fixtureLines(t, fixture+".txt", nil)[len(got)])
					continue
				}
				got = append(got, fmt.Sprintf("%s, %s, %s", c.name, how, line))
			}
		}
		got = append(got, fmt.Sprintf("%s, saved, %s", c.name, describeConsumed(t, saved[last])))
		s := c.stages[last]
		if last > 0 {
			resume("changed now", s, 2, saved[last-1], true)
		}
		s.skipped = 0
		resume("same shape", s, 2, saved[last], false)
		if saved[last][0].Step%s.accumulation == 0 { // world size and accumulation can change only between optimizer steps
			s.accumulation = 1
			resume("more ranks", s, 4, saved[last], false)
			if !s.buckets {
				s.accumulation = 4
				resume("more accumulation", s, 1, saved[last], false)
			}
		}
	}
	r.checkFixture(t, fixture+".txt", got)
}
