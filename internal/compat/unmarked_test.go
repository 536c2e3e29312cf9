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
	cases := []struct {
		name string
		data pipeline.Dataset
		cfg  pipeline.Config
	}{
		{"Config.Select", files, pipeline.Config{Select: selected}},
		{"Config.Select with accumulation", files, pipeline.Config{Select: selected, Accumulation: 2}},
		{"Config.Sampler", files, pipeline.Config{Sampler: weighted}},
		{"index", pipeline.Files(index, shards.Options{}), pipeline.Config{}},
		{"remote file", pipeline.Files(testserver.Dir(t, dir).URL+"/1.jsonl", floats), pipeline.Config{}},
		{"hash codes", pipeline.Files(dir, hashed), pipeline.Config{}},
		{"stream of hash codes", pipeline.Stream(dir, pipeline.Streaming{Options: hashed, Window: 10}), pipeline.Config{}},
		{"stream of floats", pipeline.Stream(dir, pipeline.Streaming{Options: floats, Window: 10}), pipeline.Config{}},
	}
	forReleases(t, []release{thirteenth}, func(t *testing.T, r release) {
		open := func(data pipeline.Dataset, cfg pipeline.Config) *pipeline.Pipeline {
			cfg.GlobalBatch, cfg.Seed, cfg.Cache = 4, 5, t.TempDir()
			cfg.Warn = func(string) {}
			p, err := data.Open(t.Context(), cfg)
			check(t, err)
			t.Cleanup(func() { p.Close() })
			return p
		}
		var cursors []string
		for _, c := range cases {
			cursor, _ := readSteps(t, open(c.data, c.cfg), sampler.Cursor{}, 2)
			text, err := json.Marshal(cursor)
			check(t, err)
			cursors = append(cursors, string(text))
		}
		var got []string
		for i, text := range r.fixtureLines(t, "unmarked-cursors.jsonl", cursors) {
			var saved sampler.Cursor
			check(t, json.Unmarshal([]byte(text), &saved))
			_, rows := readSteps(t, open(cases[i].data, cases[i].cfg), saved, 9)
			got = append(got, cases[i].name+":"+rows)
		}
		r.checkFixture(t, "unmarked-cursors.txt", got)
	})
}

func TestResultsWithUnrecordedOptionsResume(t *testing.T) {
	dir := writeReadings(t)
	run := func(t *testing.T, out string, stop int) (steps []int, err error) {
		cfg := pipeline.Config{GlobalBatch: 12, Order: "sequential"}
		cfg.Options = shards.Options{Columns: []string{"tokens"}, MaxLength: 2, Cache: t.TempDir(), Warn: func(string) {}}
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
	forReleases(t, []release{thirteenth}, func(t *testing.T, r release) {
		const name = "results/with-options"
		if r.isRecording() {
			if _, err := run(t, r.path(name), 1); !errors.Is(err, errInterrupted) {
				t.Fatalf("the job returned %v, want %v", err, errInterrupted)
			}
		}
		out := r.copyFixtureDir(t, name)
		if steps, err := run(t, out, -1); err != nil || !slices.Equal(steps, []int{1, 2}) {
			t.Errorf("the job processed the steps %v and returned %v, want the steps 1 and 2", steps, err)
		}
		got := strings.Fields(readText(t, filepath.Join(out, "rank-0.jsonl")))
		if want := indexesUpTo(36); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("the results are %v, want %v", got, want)
		}
	})
}

// The weights in this checkpoint were trained on booleans that were divided by 255, and with that release's dropout
// masks. The losses show that a resumed run keeps both.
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
	forReleases(t, []release{thirteenth}, func(t *testing.T, r release) {
		if r.isRecording() {
			train(t, r.path("checkpoint"), 4)
		}
		r.checkLosses(t, "checkpoint-losses.txt", train(t, r.copyFixtureDir(t, "checkpoint"), 0))
	})
}
