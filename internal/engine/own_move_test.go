package engine_test

import (
	"context"
	"slices"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// rememberingData returns each sample's number in column "id". It records the last batch that starts with each row.
type rememberingData struct {
	retains bool
	batches sync.Map
}

func (*rememberingData) Len() int { return 12 }

func (d *rememberingData) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	b, err := batch.From(step, batch.Values("id", step.Samples))
	if err != nil {
		return nil, err
	}
	b.Sources = slices.Repeat([]int{7}, len(step.Samples))
	b.Kinds = map[string]string{"id": "stale"}
	if d.retains {
		b.Retain()
	}
	d.batches.Store(step.Samples[0], b)
	return b, nil
}

// otherMemory is an allocator that differs from batch.Heap, as pinned memory does.
type otherMemory struct{ batch.Allocator }

func TestCustomBatchIsCopiedOnlyIfNecessary(t *testing.T) {
	for name, test := range map[string]struct {
		retains  bool
		alloc    batch.Allocator
		isCopied bool
	}{
		"given away":      {},
		"retained":        {retains: true, isCopied: true},
		"in other memory": {alloc: otherMemory{batch.Heap}, isCopied: true},
	} {
		t.Run(name, func(t *testing.T) {
			source := &rememberingData{retains: test.retains}
			rows := []int{9, 4, 11, 6, 2}
			data, err := engine.Own("rows", source).Select(rows).Open(t.Context(), engine.Config{
				BatchSize: 2, Order: "sequential", Options: storage.Options{Alloc: test.alloc},
			})
			if err != nil {
				t.Fatal(err)
			}
			defer data.Close()
			var ids, samples []int
			for b, err := range data.Epoch(t.Context(), 0, 0) {
				if err != nil {
					t.Fatal(err)
				}
				first := len(ids)
				for _, id := range batch.View[int64](b.Column("id")) {
					ids = append(ids, int(id))
				}
				samples = append(samples, b.Samples...)
				stored, _ := source.batches.Load(ids[first])
				original := stored.(*batch.Batch)
				if isCopied := b != original; isCopied != test.isCopied {
					t.Errorf("step %d: copied is %v, want %v", b.Index, isCopied, test.isCopied)
				}
				if b.Sources != nil || b.Kinds["id"] != "number" {
					t.Errorf("step %d has the metadata of Read's batch: sources %v, kinds %v", b.Index, b.Sources, b.Kinds)
				}
				if test.retains && !slices.Equal(original.Samples, ids[first:]) {
					t.Errorf("the retained batch's samples changed to %v, want %v", original.Samples, ids[first:])
				}
			}
			if !slices.Equal(ids, rows) || !slices.Equal(samples, []int{0, 1, 2, 3, 4}) {
				t.Errorf("got rows %v as samples %v, want %v as samples 0 to 4", ids, samples, rows)
			}
		})
	}
}

// spareCapacityData returns lists of one item, in batches that have room for more.
type spareCapacityData struct{}

func (spareCapacityData) Len() int { return 4 }

func (spareCapacityData) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	layout, err := batch.NewLayout([]batch.Field{{Name: "list", Type: batch.Int32, Shape: []int{-1}}}, len(step.Samples), 100)
	if err != nil {
		return nil, err
	}
	b, err := batch.New(step, layout, nil)
	if err != nil {
		return nil, err
	}
	c := b.Column("list")
	c.Offsets[0] = 0
	for i, sample := range step.Samples {
		batch.View[int32](c)[i], c.Offsets[i+1] = int32(sample), int32(i+1)
	}
	return b, nil
}

func TestCustomBatchLosesItsSpareCapacity(t *testing.T) {
	data, err := engine.Own("lists", spareCapacityData{}).Open(t.Context(), engine.Config{BatchSize: 4, Order: "sequential"})
	if err != nil {
		t.Fatal(err)
	}
	defer data.Close()
	b, err := data.Read(t.Context(), batch.Step{Samples: []int{3, 1}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got := batch.View[int32](b.Column("list")); !slices.Equal(got, []int32{3, 1}) || len(b.Slab) != b.Layout.Size() {
		t.Errorf("got items %v in a slab of %d bytes, want [3 1] in %d bytes", got, len(b.Slab), b.Layout.Size())
	}
}
