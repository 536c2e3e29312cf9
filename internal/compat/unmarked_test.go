package compat

// v0.12.0 is the last release whose cursors have no fingerprint of their files, and whose results and checkpoints don't
// record how their input was read. These tests resume what it saved for inputs that no earlier fixture covers.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/pipeline/results"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// writeReadings writes three files of 12 rows each, and returns their directory.
func writeReadings(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), "readings")
	for file := range 3 {
		var rows strings.Builder
		for i := 12 * file; i < 12*(file+1); i++ {
			fmt.Fprintf(&rows, `{"label": %d, "level": %d.25, "user": "u%d", "flag": %t, "tokens": [%d, 1, 2, 3]}`+"\n",
				i%2, i, i%5, i%4 == 0, i)
		}
		writeFiles(t, dir, map[string]string{fmt.Sprint(file, ".jsonl"): rows.String()})
	}
	return dir
}

func TestCursorsWithoutFingerprintResume(t *testing.T) {
	dir := writeReadings(t)
	index := filepath.Join(t.TempDir(), "readings.index")
	floats := shards.Options{Columns: []string{"level"}, Cache: t.TempDir()}
	_, err := shards.WriteIndex(dir, index, shards.IndexOptions{Options: floats})
	check(t, err)
	hashed := shards.Options{Columns: []string{"user"}, Types: map[string]string{"user": "hash:1000"}}
	files := pipeline.Files(dir, floats)
	selected := []int{35, 2, 2, 17, 18, 0, 9, 30, 31, 11, 12, 25, 26, 4, 5, 20}
	weighted := func([]int) (sampler.Order, error) { return sampler.Weighted(slices.Repeat([]float64{1, 0, 3}, 12), 24) }
	cases := []cursorCase{
		{"Config.Select", files, pipeline.Config{Select: selected}},
		{"Config.Select with accumulation", files, pipeline.Config{Select: selected, Accumulation: 2}},
		{"Config.Sampler", files, pipeline.Config{Sampler: weighted}},
		{"index", pipeline.Files(index, shards.Options{}), pipeline.Config{}},
		{"remote file", pipeline.Files(testserver.Dir(t, dir).URL+"/1.jsonl", floats), pipeline.Config{}},
		{"hash codes", pipeline.Files(dir, hashed), pipeline.Config{}},
		{"stream of hash codes", pipeline.Stream(dir, pipeline.Streaming{Options: hashed, Window: 10}), pipeline.Config{}},
		{"stream of floats", pipeline.Stream(dir, pipeline.Streaming{Options: floats, Window: 10}), pipeline.Config{}},
	}
	forReleases(t, []release{thirteenth}, func(t *testing.T, r release) { r.checkCursors(t, "unmarked-cursors", cases) })
}

// cursorCase is a pipeline whose cursor a release has saved.
type cursorCase struct {
	name string
	data pipeline.Dataset
	cfg  pipeline.Config
}

func (c cursorCase) open(t *testing.T) *pipeline.Pipeline {
	c.cfg.GlobalBatch, c.cfg.Seed, c.cfg.Cache = 4, 5, t.TempDir()
	c.cfg.Warn = func(string) {}
	p, err := c.data.Open(t.Context(), c.cfg)
	check(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

// checkCursors resumes each case from the cursor in the fixture name.jsonl, and compares the rows that follow with
// name.txt. It returns the cursors.
func (r release) checkCursors(t *testing.T, name string, cases []cursorCase) []sampler.Cursor {
	var current []string
	for _, c := range cases {
		cursor, _ := readSteps(t, c.open(t), sampler.Cursor{}, 2)
		text, err := json.Marshal(cursor)
		check(t, err)
		current = append(current, string(text))
	}
	saved := make([]sampler.Cursor, len(cases))
	var got []string
	for i, text := range r.fixtureLines(t, name+".jsonl", current) {
		check(t, json.Unmarshal([]byte(text), &saved[i]))
		_, rows := readSteps(t, cases[i].open(t), saved[i], 9)
		got = append(got, cases[i].name+":"+rows)
	}
	r.checkFixture(t, name+".txt", got)
	return saved
}

func TestResultsWithUnrecordedOptionsResume(t *testing.T) {
	dir := writeReadings(t)
	forReleases(t, []release{thirteenth}, func(t *testing.T, r release) { r.checkTruncatedResults(t, dir) })
}

// truncatedResults is the fixture of a job that writeTruncatedResults has left after its first step.
const truncatedResults = "results/with-options"

// writeTruncatedResults runs a job over the readings in dir, with their tokens cut to maxLength, and interrupts it at
// the step stop. It returns the steps that it has processed.
func writeTruncatedResults(t *testing.T, dir, out string, maxLength, stop int) (steps []int, err error) {
	cfg := pipeline.Config{GlobalBatch: 12, Order: "sequential"}
	cfg.Options = shards.Options{Columns: []string{"tokens"}, MaxLength: maxLength, Cache: t.TempDir(), Warn: func(string) {}}
	data, err := pipeline.Open(t.Context(), dir, cfg)
	check(t, err)
	defer data.Close()
	err = results.Write(t.Context(), out, data, results.Config{Fingerprint: "model"}, func(_ context.Context, b *batch.Batch) ([]int, error) {
		if b.Index == stop {
			return nil, errInterrupted
		}
		steps = append(steps, b.Index)
		return slices.Clone(b.Samples), nil
	})
	return steps, err
}

// checkTruncatedResults checks that the release's interrupted job over the readings in dir resumes at its second step.
func (r release) checkTruncatedResults(t *testing.T, dir string) {
	const maxLength = 2
	if r.isRecording() {
		if _, err := writeTruncatedResults(t, dir, r.path(truncatedResults), maxLength, 1); !errors.Is(err, errInterrupted) {
			t.Fatalf("the job returned %v, want %v", err, errInterrupted)
		}
	}
	out := r.copyFixtureDir(t, truncatedResults)
	if steps, err := writeTruncatedResults(t, dir, out, maxLength, -1); err != nil || !slices.Equal(steps, []int{1, 2}) {
		t.Errorf("the job processed the steps %v and returned %v, want the steps 1 and 2", steps, err)
	}
	got := strings.Fields(readText(t, filepath.Join(out, "rank-0.jsonl")))
	if want := indexesUpTo(36); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("the results are %v, want %v", got, want)
	}
}

// The weights of v0.12.0 were trained on booleans that were divided by 255. Those of v0.13.0 were trained on 0 and 1,
// and its checkpoint has the markers for that and for dropout. The losses show that a resumed run keeps the inputs and
// the dropout masks of its release.
func TestCheckpointWithBooleansAndDropoutResumes(t *testing.T) {
	table, err := shards.Open(writeReadings(t), shards.Options{Columns: []string{"flag", "label"}, Cache: t.TempDir()})
	check(t, err)
	defer table.Close()
	train := func(t *testing.T, dir string, updates int) (losses []string) {
		check(t, local.Spawn(t.Context(), 1, func(ctx context.Context, group *local.Group) error {
			_, err := loop.Run{
				Data:       table,
				Order:      sampler.Distributed{Global: 6, Seed: 7},
				Epochs:     2,
				MaxUpdates: updates,
				Model:      &nn.Classifier{Image: "flag", Net: slices.Insert(nn.MLP(1, 8, 2), 2, nn.Layer(&nn.Dropout{P: 0.5}))},
				Optimizer:  &optim.SGD{LR: optim.Constant(0.1)},
				Checkpoint: dir,
				Keep:       1,
				Resume:     true,
				Log:        slog.New(slog.DiscardHandler),
				OnStep: func(s loop.Step) error {
					losses = append(losses, fmt.Sprintf("%.6f", s.Loss))
					return nil
				},
			}.Train(ctx, group)
			return err
		}).Wait())
		return losses
	}
	forReleases(t, []release{thirteenth, fourteenth}, func(t *testing.T, r release) {
		if r.isRecording() {
			train(t, r.path("checkpoint"), 4)
		}
		r.checkLosses(t, "checkpoint-losses.txt", train(t, r.copyFixtureDir(t, "checkpoint"), 0))
	})
}
