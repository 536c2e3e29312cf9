package disksweep

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/pipeline/results"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

// This file contains the workloads that call the Go packages directly. The test binary runs one if its arguments are
// "job NAME".

const (
	cacheVariable   = "SHARDFEED_TEST_JOB_CACHE"
	printedVariable = "SHARDFEED_TEST_PRINTED" // see machine.printedBeforeCut
)

var jobs = map[string]func() error{
	"results": writeResults, "save": saveCheckpoints, "load": loadCheckpoints, "writer": writeTable, "join": joinTables,
}

func TestMain(m *testing.M) {
	if len(os.Args) != 3 || os.Args[1] != "job" {
		os.Exit(m.Run())
	}
	if err := jobs[os.Args[2]](); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func writeResults() error {
	cfg := pipeline.Config{GlobalBatch: 4, Order: "sequential", Options: shards.Options{Cache: os.Getenv(cacheVariable)}}
	data, err := pipeline.Open(context.Background(), "data", cfg)
	if err != nil {
		return err
	}
	copyIDs := func(_ context.Context, b *batch.Batch) ([]int, error) {
		return batch.Append([]int{}, b.Column("id")), nil
	}
	commitEachStep := results.Config{Interval: time.Nanosecond}
	return errors.Join(results.Write(context.Background(), "out/results", data, commitEachStep, copyIDs), data.Close())
}

// saveCheckpoints saves the steps up to 3, and keeps one besides the best, which is step 2. It prints each saved step, and
// fails if a step that an earlier run has printed is lost.
func saveCheckpoints() error {
	latest, err := checkpoint.Load("out/run", checkpoint.Latest, nil)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if lost := fmt.Sprint("saved ", latest.Step+1); strings.Contains(os.Getenv(printedVariable), lost) {
		return fmt.Errorf("an earlier run has %s, but the latest checkpoint is step %d", lost, latest.Step)
	}
	metrics := []float64{1: 0.5, 2: 0.9, 3: 0.7}
	for step := max(1, latest.Step); step < len(metrics); step++ { // a resumed run replaces its checkpoint
		tensors := []trainer.Tensor{{Name: "weight", Shape: []int{1}, Data: []float32{float32(step)}}}
		if err := checkpoint.Save("out/run", checkpoint.Checkpoint{Step: step, Tensors: tensors}, 2); err != nil {
			return err
		}
		fmt.Println("saved", step)
		if err := checkpoint.SetMetric("out/run", step, metrics[step], 1); err != nil {
			return err
		}
	}
	return nil
}

func loadCheckpoints() error {
	for _, name := range []string{checkpoint.Latest, checkpoint.Best} {
		c, err := checkpoint.Load("out/run", name, nil)
		if err != nil {
			return err
		}
		pointer, err := os.ReadFile("out/run/" + name)
		if err != nil || c.Metric == nil {
			return fmt.Errorf("the checkpoint %s has no metric or no file: %v", name, err)
		}
		fmt.Printf("%s is %q: %v %v\n", name, pointer, c.Tensors, *c.Metric)
	}
	return nil
}

// writeTable writes two shards to a directory whose parent does not exist yet.
func writeTable() error { return writeRows("out/new/table", 0) }

func writeRows(dir string, first int64) error {
	w, err := shards.Create(dir, shards.WriterConfig{RowsPerShard: 2})
	if err != nil {
		return err
	}
	defer w.Abort()
	if err := w.Write(batch.Values("id", []int64{first, first + 1, first + 2}), batch.Ragged("tokens", [][]int32{{1}, {2, 3}, {}})); err != nil {
		return err
	}
	return w.Close()
}

// joinTables joins two tables. It writes them in its first run, and joins them in later ones.
func joinTables() error {
	if _, err := os.Stat("out/second"); errors.Is(err, fs.ErrNotExist) {
		return errors.Join(writeRows("out/first", 0), writeRows("out/second", 3))
	}
	return shards.Join("out/joined/table", "out/first", "out/second")
}
