package loop_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// writePointShards writes a dataset of n random points as shard files, and returns their directory.
func writePointShards(t *testing.T, n int) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "data")
	all, err := points(n).Read(t.Context(), batch.Step{Samples: slices.Collect(sampler.Distributed{Order: sampler.Sequential(n)}.Epoch(0, 0))})
	if err != nil {
		t.Fatal(err)
	}
	w, err := shards.Create(dir, shards.WriterConfig{RowsPerShard: 5})
	if err == nil {
		err = errors.Join(w.Write(all.Column("image"), all.Column("label")), w.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// mustOpen opens data as a pipeline with warnings disabled, and closes it when the test ends.
func mustOpen(t *testing.T, data pipeline.Dataset, cfg pipeline.Config) *pipeline.Pipeline {
	cfg.Warn = func(string) {}
	p, err := data.Open(t.Context(), cfg)
	if err != nil {
		panic(err) // t.Fatal must not be called from a rank's goroutine
	}
	t.Cleanup(func() { p.Close() })
	return p
}

// torchBatches returns the batches of sample indices that PyTorch's DataLoader(drop_last=True) yields on a rank with
// an unshuffled DistributedSampler. PyTorch has no equivalent of sampler.Uneven, which is treated like sampler.Drop.
func torchBatches(n, size, rank, world int, tail sampler.Tail) [][]int {
	share := n / world
	if tail == sampler.Pad {
		share = (n + world - 1) / world
	}
	var mine []int
	for i := range share / size * size {
		mine = append(mine, (rank+i*world)%n)
	}
	return slices.Collect(slices.Chunk(mine, size))
}

func TestDropLastMatchesPyTorch(t *testing.T) {
	const size, epochs = 2, 2
	for _, how := range []string{"own data", "Config.DropLast", "Run.DropLast with a pipeline"} {
		for _, tail := range []sampler.Tail{sampler.Pad, sampler.Drop, sampler.Uneven} {
			for world := 1; world <= 3; world++ {
				for n := 3 * size * world; n < 4*size*world; n++ {
					err := local.Spawn(t.Context(), world, func(ctx context.Context, g *local.Group) error {
						r := newRun()
						r.Data, r.Test, r.Epochs = points(n), nil, epochs
						r.Order = sampler.Distributed{Order: sampler.Sequential(n), Global: size * world, Tail: tail}
						r.DropLast = how != "Config.DropLast"
						r.DDP.Accumulate = 1 + n%3
						if how != "own data" {
							r.Order = sampler.Distributed{}
							r.Data = newPipeline(t, r.Data, pipeline.Config{Order: "sequential", BatchSize: size, Tail: tail, Rank: g.Rank(), World: world, DropLast: !r.DropLast})
						}
						var got [][]int
						r.OnStep = func(s loop.Step) error {
							got = append(got, slices.Clone(s.Samples))
							return nil
						}
						announced, err := r.Updates(g)
						if err != nil {
							return err
						}
						result, err := r.Train(ctx, g)
						want := torchBatches(n, size, g.Rank(), world, tail)
						updates := epochs * ((len(want) + r.DDP.Accumulate - 1) / r.DDP.Accumulate)
						if err == nil && (!slices.EqualFunc(got, slices.Repeat(want, epochs), slices.Equal) || result.Updates != updates || announced != updates || result.Epochs != epochs) {
							err = fmt.Errorf("steps %v, %d updates of %d announced; want %v in each epoch and %d", got, result.Updates, announced, want, updates)
						}
						return err
					}).Wait()
					if err != nil {
						t.Errorf("%s, %v, %d samples on %d ranks: %v", how, tail, n, world, err)
					}
				}
			}
		}
	}
}

// BatchNorm needs at least 2 rows per rank, but the last batch has only 3 samples for 2 ranks. DropLast discards that
// batch, so training succeeds.
func TestDropLastAvoidsBatchTooSmallForBatchNorm(t *testing.T) {
	got := mustTrain(t, 2, func(_ int, r *loop.Run) {
		r.Data, r.Order.Global, r.DropLast = points(67), 32, true
		r.Model = &nn.Classifier{Net: []nn.Layer{&nn.Linear{Name: "fc", In: 2, Out: 4}, &nn.BatchNorm{Name: "bn", Channels: 4}}}
	})
	if got.Updates != 6 || got.Score.All().Rows != 37 {
		t.Errorf("%d updates and %d rows of Test, want 6 and 37", got.Updates, got.Score.All().Rows)
	}
}

// A run with DropLast that is resumed several times with different world sizes produces the same losses as an
// uninterrupted run.
func TestResumeWithDropLastMatchesUninterruptedRun(t *testing.T) {
	const n = 27 // 4.5 global batches
	files := writePointShards(t, n)
	for name, data := range map[string]func(pipeline.Config) loop.Data{
		"own data": nil,
		"files":    func(cfg pipeline.Config) loop.Data { return mustOpen(t, pipeline.Files(files, shards.Options{}), cfg) },
		"stream": func(cfg pipeline.Config) loop.Data {
			return mustOpen(t, pipeline.Stream(files, pipeline.Streaming{Length: n}), cfg)
		},
	} {
		var ended []int
		run := func(ranks, updates int, dir string) []float64 {
			return mustTrain(t, ranks, func(rank int, r *loop.Run) {
				r.Data, r.Order, r.DropLast = points(n), sampler.Distributed{Global: 6, Tail: sampler.Uneven}, data == nil
				if data != nil {
					r.Data = data(pipeline.Config{GlobalBatch: 6, Tail: sampler.Uneven, DropLast: true, Rank: rank, World: ranks})
				}
				r.Checkpoint, r.Resume, r.MaxUpdates = dir, true, updates
				if rank == 0 {
					r.OnEpoch = func(e loop.Epoch) error { ended = append(ended, e.Epoch); return nil }
				}
			}).losses
		}
		want, dir := run(2, 0, ""), t.TempDir()
		got := slices.Concat(run(2, 3, dir), run(3, 4, dir), run(1, 7, dir), run(2, 0, dir))
		if len(got) != 12 || !approxEqual(got, want) || !slices.Equal(ended, []int{0, 1, 2, 0, 1, 2}) {
			t.Errorf("%s: epochs %v and losses %v\nwant 3 epochs twice and %v", name, ended, got, want)
		}
	}
}

func TestDropLastCanBeChangedOnResume(t *testing.T) {
	for _, c := range []struct {
		dropFirst   bool
		pause, want int // the number of updates before the resume, and in total
	}{{false, 9, 30}, {false, 10, 30}, {false, 11, 31}, {true, 9, 33}, {true, 10, 32}} {
		dir := t.TempDir()
		var ended []int
		for _, most := range []int{c.pause, 0} {
			err := local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) error {
				r := newRun()
				r.Checkpoint, r.Resume, r.MaxUpdates = dir, true, most
				r.DropLast = c.dropFirst == (most > 0)
				r.OnEpoch = func(e loop.Epoch) error { ended = append(ended, e.Epoch); return nil }
				announced, err := r.Updates(g)
				if err != nil {
					return err
				}
				result, err := r.Train(ctx, g)
				if result.Updates != announced || most == 0 && announced != c.want {
					t.Errorf("%+v: %d updates, and %d were announced", c, result.Updates, announced)
				}
				return err
			}).Wait()
			if err != nil {
				t.Fatal(err)
			}
		}
		if !slices.Equal(ended, []int{0, 1, 2}) {
			t.Errorf("%+v: OnEpoch got the epochs %v", c, ended)
		}
	}
}

// TotalUpdates must account for the pipeline's DropLast on every rank. This includes rank 1, which has no sample in
// the dropped batch, and so has the same number of batches with or without DropLast.
func TestTotalUpdatesRespectsPipelineDropLast(t *testing.T) {
	for rank := range 2 {
		data := newPipeline(t, points(samples), pipeline.Config{GlobalBatch: global, Tail: sampler.Uneven, DropLast: true, Rank: rank, World: 2})
		start, err := loop.FindStartOf("", data)
		if got := start.TotalUpdates(data.Sampler(), 3, 1); err != nil || got != 30 {
			t.Errorf("rank %d: %d updates and the error %v, want 30", rank, got, err)
		}
	}
}
