package engine_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/pinned"
)

// funcData is a custom dataset of n rows whose Read method calls the function read.
type funcData struct {
	n    int
	read func(context.Context, batch.Step) (*batch.Batch, error)
}

func (o funcData) Len() int { return o.n }
func (o funcData) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	return o.read(ctx, step)
}

func newPipeline(t *testing.T, data engine.Data, cfg engine.Config) *engine.Pipeline {
	t.Helper()
	p, err := engine.New(data, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// firstError reads epoch 0, and returns the first error, or nil.
func firstError(t *testing.T, p *engine.Pipeline) error {
	for _, err := range p.Epoch(t.Context(), 0, 0) {
		if err != nil {
			return err
		}
	}
	return nil
}

func TestBreakingOutOfLoopDoesNotMarkSamplesAsBad(t *testing.T) {
	var slow atomic.Bool
	get := func(ctx context.Context, _, sample int) (int64, error) {
		if slow.Load() && sample >= 4 {
			<-ctx.Done()
			return 0, errors.New("the query was interrupted") // deliberately doesn't wrap ctx.Err()
		}
		return int64(sample), nil
	}
	join := func(step batch.Step, ids []int64) (*batch.Batch, error) {
		return batch.From(step, batch.Values("id", ids))
	}
	byHand := func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
		if _, err := get(ctx, 0, step.Samples[0]); err != nil {
			return nil, &batch.SampleError{Sample: step.Samples[0], Err: err}
		}
		return numbers(0).Read(ctx, step)
	}
	for _, reader := range []funcData{{12, batch.Collate(get, join, 0)}, {12, byHand}} {
		synctest.Test(t, func(t *testing.T) {
			slow.Store(true)
			cfg := engine.Config{BatchSize: 4, Order: "sequential", Workers: 2}
			cfg.SkipBad = 100
			p := newPipeline(t, reader, cfg)
			for range p.Epoch(t.Context(), 0, 0) {
				synctest.Wait()
				break
			}
			slow.Store(false)
			if got := fmt.Sprint(readBatchIDs(t, p, 1, 0)); got != "[[0 1 2 3] [4 5 6 7] [8 9 10 11]]" {
				t.Errorf("epoch after a break = %s, want rows 0 to 11 in order", got)
			}
		})
	}
}

func TestInvalidReadOrTransformResultsAreRejected(t *testing.T) {
	for want, result := range map[string]func(batch.Step) (*batch.Batch, error){
		"no batch and no error":       func(batch.Step) (*batch.Batch, error) { return nil, nil },
		"must be one of Step.Samples": func(batch.Step) (*batch.Batch, error) { return nil, &batch.SampleError{Sample: 0, Err: os.ErrInvalid} },
		"2 samples, but Batch.Nulls has 1 entries": func(step batch.Step) (*batch.Batch, error) {
			b, err := numbers(0).Read(t.Context(), step)
			b.Nulls = map[string][]batch.Null{"id": {{Row: true}}}
			return b, err
		},
		"batch that was already released": func(step batch.Step) (*batch.Batch, error) {
			b, err := numbers(0).Read(t.Context(), step)
			b.Release()
			return b, err
		},
	} {
		later := func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
			if step.Index == 0 {
				return numbers(0).Read(ctx, step)
			}
			return result(step)
		}
		cfg := engine.Config{BatchSize: 2, Order: "sequential"}
		cfg.SkipBad = 5
		selected, transformed := cfg, cfg
		selected.Select = []int{4, 5, 6, 7}
		transformed.Transform = func(ctx context.Context, b *batch.Batch) (*batch.Batch, error) { return later(ctx, b.Step) }
		for _, p := range []*engine.Pipeline{newPipeline(t, funcData{8, later}, cfg), newPipeline(t, funcData{8, later}, selected), newPipeline(t, numbers(8), transformed)} {
			if err := firstError(t, p); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("the error is %v, want %q", err, want)
			}
		}
	}
}

// The pipeline sets each batch's Epoch, Index and Padded fields, even if Read or Transform returns a new batch with
// different rows. In each case, rank 1 of 2 requests samples 1, 3 and 5, and then sample 7 with sample 0 as padding.
func TestPipelineSetsStepFieldsOfCustomBatches(t *testing.T) {
	fresh := func(ctx context.Context, samples []int) (*batch.Batch, error) {
		return numbers(0).Read(ctx, batch.Step{Samples: samples})
	}
	without := func(dropped int) func(context.Context, *batch.Batch) (*batch.Batch, error) {
		return func(ctx context.Context, b *batch.Batch) (*batch.Batch, error) {
			return fresh(ctx, slices.DeleteFunc(b.Samples, func(sample int) bool { return sample == dropped }))
		}
	}
	cached, _ := fresh(t.Context(), []int{42})
	for want, c := range map[string]struct {
		data      engine.Data
		transform func(context.Context, *batch.Batch) (*batch.Batch, error)
	}{
		"3 0 [1 3 5] 0; 3 1 [7 0] 1; ": {funcData{9, func(ctx context.Context, step batch.Step) (*batch.Batch, error) { return fresh(ctx, step.Samples) }}, nil},
		"3 0 [1 5] 0; 3 1 [0] 1; ": {funcData{9, func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
			return fresh(ctx, slices.DeleteFunc(step.Samples, func(sample int) bool { return sample%4 == 3 }))
		}}, nil},
		"3 0 [1 1 3 3 5 5] 0; 3 1 [7 7 0 0] 2; ": {numbers(9), func(ctx context.Context, b *batch.Batch) (*batch.Batch, error) {
			var views []int
			for _, sample := range b.Samples {
				views = append(views, sample, sample)
			}
			return fresh(ctx, views)
		}},
		"3 0 [1 3 5] 0; 3 1 [0] 1; ": {numbers(9), without(7)},
		"3 0 [1 3 5] 0; 3 1 [7] 0; ": {numbers(9), without(0)},
		"3 0 [42] 0; 3 1 [42] 0; ":   {funcData{9, func(context.Context, batch.Step) (*batch.Batch, error) { cached.Retain(); return cached, nil }}, nil},
	} {
		p := newPipeline(t, c.data, engine.Config{BatchSize: 3, Rank: 1, World: 2, Order: "sequential", Transform: c.transform})
		got := ""
		for b, err := range p.Epoch(t.Context(), 3, 0) {
			if err != nil {
				t.Fatal(err)
			}
			got += fmt.Sprint(b.Epoch, b.Index, b.Samples, b.Padded, "; ")
		}
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if cached.Epoch != 0 {
		t.Error("the program's batch was changed")
	}
}

func TestCustomBatchesUseConfiguredAllocator(t *testing.T) {
	alloc := &countingAllocator{}
	cfg := engine.Config{BatchSize: 4, Order: "sequential", Options: storage.Options{Alloc: alloc}}
	copying, same := cfg, cfg
	copying.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		return batch.From(b.Step, b.Column("id"))
	}
	same.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) { return b, nil }
	inPlace := funcData{4, func(_ context.Context, step batch.Step) (*batch.Batch, error) {
		layout, _ := batch.NewLayout([]batch.Field{{Name: "id", Type: batch.Int64}}, 4)
		b, err := batch.New(step, layout, alloc)
		copy(b.Column("id").Data, idColumn(4).Data)
		return b, err
	}}
	for i, c := range []struct {
		*engine.Pipeline
		slabs int64
	}{{newPipeline(t, numbers(4), cfg), 1}, {newPipeline(t, inPlace, cfg), 1}, {openPath(t, writeShards(t, idColumn(4)), same), 1}, {openPath(t, writeShards(t, idColumn(4)), copying), 2}} {
		alloc.allocated.Store(0)
		for b, err := range c.Epoch(t.Context(), 0, 0) {
			if err != nil || alloc.inUse.Load() != 1 || !slices.Equal(b.Column("id").Data, idColumn(4).Data) {
				t.Errorf("case %d: %d slabs are in use, error %v", i, alloc.inUse.Load(), err)
			}
		}
		if alloc.allocated.Load() != c.slabs || alloc.inUse.Load() != 0 {
			t.Errorf("case %d allocated %d slabs and leaked %d, want %d and 0", i, alloc.allocated.Load(), alloc.inUse.Load(), c.slabs)
		}
	}
}

func TestBottleneckReportsSlowCustomReadAsUserCode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPipeline(t, funcData{4, func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
			time.Sleep(time.Second)
			return numbers(0).Read(ctx, step)
		}}, engine.Config{})
		readBatchIDs(t, p, 0, 0)
		if stage, advice := p.Stats().Bottleneck(); stage != "user code" {
			t.Errorf("Bottleneck = %q, %q; want user code", stage, advice)
		}
	})
}

func TestNullsStayAlignedWhenRowsAreReordered(t *testing.T) {
	file := filepath.Join(t.TempDir(), "a.jsonl")
	rows := `{"id": 0, "a": 1.5, "c": 1, "b": 2.5, "name": "x", "list": [1]}
{"id": 1, "a": null, "c": null, "b": 2.5, "name": null, "list": [1, 2]}
{"id": 2, "a": 0, "c": 0, "b": null, "name": "", "list": null}`
	if err := os.WriteFile(file, []byte(rows), 0o666); err != nil {
		t.Fatal(err)
	}
	want := []string{
		"{false []} {false []} {false []} {false []}",
		"{true []} {true []} {false []} {false [true false]}",
		"{false []} {false []} {true []} {false [false true]}",
	}
	opts := storage.Options{Nulls: true, Fill: map[string]float64{"a": 7}, Columns: []string{"id", "a", "name", "list"}, Matrices: map[string][]string{"x": {"c", "b"}}}
	all := engine.Files(file, opts)
	reverse := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		step := b.Step
		step.Samples = slices.Clone(step.Samples)
		slices.Reverse(step.Samples)
		values := batch.Append([]int64{}, b.Column("id"))
		slices.Reverse(values)
		columns := []batch.Column{}
		for _, name := range []string{"id", "a", "name", "list", "x"} {
			columns = append(columns, batch.Values(name, values))
		}
		return batch.From(step, columns...)
	}
	inPlace := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		slices.Reverse(b.Samples)
		slices.Reverse(batch.View[int64](b.Column("id")))
		return b, nil
	}
	for _, d := range []engine.Dataset{all, all.Select([]int{2, 1}), engine.Concat(all, all.Select([]int{1}))} {
		for _, cfg := range []engine.Config{{BatchSize: 4}, {BatchSize: 4, Transform: reverse}, {BatchSize: 4, Transform: inPlace}} {
			for b, err := range openDataset(t, d, cfg).Epoch(t.Context(), 0, 0) {
				if err != nil {
					t.Fatal(err)
				}
				for row, id := range batch.View[int64](b.Column("id")) {
					if got := fmt.Sprint(b.Null("a", row), b.Null("name", row), b.Null("list", row), b.Null("x", row)); got != want[id] {
						t.Errorf("id %d has the nulls %s, want %s", id, got, want[id])
					}
					if b.Sources != nil && b.Sources[row] != b.Samples[row]/3 {
						t.Errorf("the samples %v have the sources %v", b.Samples, b.Sources)
					}
				}
			}
		}
	}
}

// A transform that moves a padding row away from the end fails that batch, unless it drops the padding as the error
// advises. Stats doesn't count the rows that the transform drops.
func TestTransformThatMovesPaddingRowsFails(t *testing.T) {
	for dropsPadding, want := range map[bool]string{
		false: "[5 1] 0; pipeline: Config.Transform moved padding rows",
		true:  "[5 1] 0; [7] 0; 3 samples",
	} {
		cfg := engine.Config{BatchSize: 3, Order: "sequential", Rank: 1, World: 2}
		cfg.Transform = func(ctx context.Context, b *batch.Batch) (*batch.Batch, error) {
			samples := slices.Clone(b.Samples)
			if dropsPadding {
				samples = samples[:b.Rows()]
			}
			samples = slices.DeleteFunc(samples, func(sample int) bool { return sample == 3 })
			slices.Reverse(samples)
			return numbers(0).Read(ctx, batch.Step{Samples: samples})
		}
		p, got := newPipeline(t, numbers(9), cfg), ""
		for b, err := range p.Epoch(t.Context(), 0, 0) {
			if err != nil {
				got += err.Error()[max(0, strings.Index(err.Error(), "pipeline: Config.Transform")):]
				break
			}
			got += fmt.Sprint(b.Samples, b.Padded, "; ")
		}
		if got += fmt.Sprint(p.Stats().Samples, " samples"); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestSelectWorksWhenCustomReadDropsRows(t *testing.T) {
	drop := funcData{10, func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
		step.Samples = slices.DeleteFunc(step.Samples, func(sample int) bool { return sample == 4 })
		return numbers(0).Read(ctx, step)
	}}
	p := newPipeline(t, drop, engine.Config{BatchSize: 4, Order: "sequential", Select: []int{2, 4, 6, 8}})
	b, err := p.Read(t.Context(), batch.Step{Samples: []int{0, 1, 2, 3}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got := fmt.Sprint(b.Samples, batch.View[int64](b.Column("id"))); got != "[0 2 3] [2 6 8]" {
		t.Errorf("samples and IDs = %s, want [0 2 3] [2 6 8]", got)
	}
}

// A batch's null flags survive lazy decoding through an index, image decoding, a copy to another allocator, and the
// transfer to a device.
func TestNullsSurviveDecodingAndDeviceTransfer(t *testing.T) {
	dir, files := t.TempDir(), encodePNGs(t, 2)
	index := filepath.Join(t.TempDir(), "a.index")
	metadata := `{"file_name": "0.png", "x": 1}` + "\n" + `{"file_name": "1.png", "x": null}`
	for name, content := range map[string][]byte{"0.png": files[0], "1.png": files[1], "metadata.jsonl": []byte(metadata)} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o666); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := storage.WriteIndex(dir, index, storage.IndexOptions{}); err != nil {
		t.Fatal(err)
	}
	cfg := engine.Config{BatchSize: 2, Order: "sequential", Options: storage.Options{Nulls: true, Cache: t.TempDir()}}
	photos := openPath(t, index, cfg)
	cfg.Alloc = &countingAllocator{}
	moved := newPipeline(t, funcData{2, photos.Read}, cfg)
	host := pinned.NewHost()
	defer host.Close()
	feeder := pinned.NewFeeder(moved.Epochs, host, pinned.FeederConfig{})
	defer feeder.Close()
	got := ""
	for b, err := range feeder.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		got += fmt.Sprint(b.Null("x", 0).Any(), b.Null("x", 1).Any())
	}
	if got != "false true" {
		t.Errorf("null flags = %q, want only the second row to be null", got)
	}
}
