package batch

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// Allocator provides the memory for batches. Each batch uses one contiguous buffer, called a slab.
// Get never waits for a slab to be returned: it allocates a new one or fails. [Heap] and pinned.Pool
// are Allocators.
type Allocator interface {
	Get(n int) ([]byte, error) // returns n bytes, aligned to Align and not zeroed
	Put(slab []byte)           // takes back a slab from Get, with its length unchanged
}

// Batch holds the data of one step. One slab contains all columns, in host or
// device memory.
//
// A batch from a loader is valid until the loop's body returns. Then its slab
// is reused. To keep it longer, copy the data, or call Retain and later
// Release.
//
// Batches are reference counted: New returns a batch with a count of one,
// Retain adds one, and Release subtracts one and frees the slab at zero. A
// batch in device memory can't be retained.
type Batch struct {
	Step
	Layout Layout
	Slab   []byte  // Layout.Size() bytes; nil after the last Release, and if the host can't access the memory
	Addr   uintptr // address of the slab in device memory, or 0

	// Sources holds the index of the dataset that each sample came from. It is set if a pipeline
	// mixes or concatenates datasets.
	Sources []int
	// Origins lists, for each sample, where the documents in its row are stored, in order. It is set if
	// a pipeline has Config.Origins. An unpacked row has one document. If packing splits a document,
	// every row that contains a piece of it lists it.
	Origins [][]Origin
	// Dropped lists the samples of the step that could not be read, with their errors. It is set if a
	// pipeline has Config.DropBad. Dropped samples have no row in the batch and are not in Samples.
	// Padding is never listed.
	Dropped []*SampleError
	// Nulls maps each column that has nulls in this batch to one Null per row. A table or pipeline
	// sets it if shards.Options.Nulls is set, except for packed rows. See [Batch.Null].
	Nulls map[string][]Null
	// Kinds maps columns to their logical types, as in shards.Column.Kind. It distinguishes "string",
	// "json" and "bool" columns, which are all stored as Uint8. Tables, pipelines and [FromStructs]
	// set it. Batches share the map, so the caller must not modify it.
	Kinds map[string]string
	// Traits is opaque metadata for [Scan], such as the units of time columns. If you build a batch
	// from the unmodified columns of another batch, copy Traits along with Kinds.
	Traits traits.Traits

	alloc Allocator
	refs  atomic.Int32
	moved atomic.Bool // whether Move has copied and released this batch
}

// New returns a batch for the step with a slab from alloc, to be filled by the
// caller. If alloc is nil, the slab is on the Go heap.
func New(step Step, layout Layout, alloc Allocator) (*Batch, error) {
	if layout.Rows() != len(step.Samples) {
		return nil, fmt.Errorf("batch: the layout has %d rows, but the step has %d samples; "+
			"pass len(step.Samples) as the row count to NewLayout", layout.Rows(), len(step.Samples))
	}
	if alloc == nil {
		alloc = Heap
	}
	return allocate(step, layout, alloc)
}

// allocate returns a batch with an unfilled slab from alloc, and a reference count of one.
func allocate(step Step, layout Layout, alloc Allocator) (*Batch, error) {
	slab, err := alloc.Get(layout.Size())
	if err != nil {
		return nil, fmt.Errorf("batch: failed to allocate %d bytes for %d rows: %w", layout.Size(), layout.Rows(), err)
	}
	b := &Batch{Step: step, Layout: layout, Slab: slab, alloc: alloc}
	b.refs.Store(1)
	return b, nil
}

// From returns a batch that contains a copy of the given columns. Create the columns with [Values] or
// [Ragged]; each must have one row per sample of the step. From returns an error if a column's Data
// or Offsets do not match its rows exactly.
func From(step Step, columns ...Column) (*Batch, error) {
	fields := make([]Field, len(columns))
	var items []int // the item count of each ragged column
	for i, c := range columns {
		if c.Rows != len(step.Samples) {
			return nil, fmt.Errorf("batch: column %v has %d rows, but the step has %d samples", c.Field, c.Rows, len(step.Samples))
		}
		fields[i] = c.Field
		if c.Ragged() {
			n, err := c.items()
			if err != nil {
				return nil, err
			}
			items = append(items, n)
		}
	}
	layout, err := NewLayout(fields, len(step.Samples), items...)
	if err != nil {
		return nil, err
	}
	for i, c := range columns {
		if err := c.checkData(layout.spans[i]); err != nil { // a span is a column's place in the slab
			return nil, err
		}
		layout.spans[i].bools = c.Bool && c.Type == Uint8 // so that the batch's column has Bool set too
	}
	b, err := New(step, layout, nil)
	if err != nil {
		return nil, err
	}
	for i, c := range columns {
		dst := layout.At(b.Slab, i)
		copy(dst.Data, c.Data)
		if c.Ragged() {
			dst.Offsets[0] = 0 // a column without rows may have no offsets
			copy(dst.Offsets, c.Offsets)
		}
	}
	return b, nil
}

// items checks the offsets of a ragged column, and returns its number of items.
func (c Column) items() (int, error) {
	if c.Rows == 0 && len(c.Offsets) == 0 {
		return 0, nil
	}
	if len(c.Offsets) != c.Rows+1 {
		return 0, fmt.Errorf("batch: column %v has %d Offsets for %d rows; "+
			"Offsets must contain the start of each row, followed by the total number of items",
			c.Field, len(c.Offsets), c.Rows)
	}
	if c.Offsets[0] != 0 {
		return 0, fmt.Errorf("batch: column %v: Offsets must start at 0, but start at %d; "+
			"trim Data to the column's rows and adjust the offsets", c.Field, c.Offsets[0])
	}
	for row := range c.Rows {
		if c.Offsets[row+1] < c.Offsets[row] {
			return 0, fmt.Errorf("batch: column %v: Offsets decrease from %d to %d in row %d; "+
				"each offset must be the start of a row, not its length", c.Field, c.Offsets[row], c.Offsets[row+1], row)
		}
	}
	return int(c.Offsets[c.Rows]), nil
}

// checkData fails unless the column's values fill its span of a slab exactly.
func (c Column) checkData(p columnSpan) error {
	size := p.end - p.begin
	if len(c.Data) == size {
		return nil
	}
	if c.Ragged() {
		return fmt.Errorf("batch: column %v has %d bytes of Data, but %d items require %d bytes; "+
			"check the column's Type, Shape and Offsets", c.Field, len(c.Data), p.items, size)
	}
	return fmt.Errorf("batch: column %v has %d bytes of Data, but %d rows require %d bytes; "+
		"check the column's Type and Shape", c.Field, len(c.Data), c.Rows, size)
}

// Column returns the named column. It panics if there is none, if the batch was
// released, or if the host can't access the memory.
func (b *Batch) Column(name string) Column {
	if b.Slab == nil && b.Addr != 0 {
		panic(fmt.Sprintf("batch: column %q is in device memory, which the host cannot access", name))
	}
	return b.Layout.Column(b.Slab, name)
}

// Move returns a batch with b's content that the caller owns exclusively, in memory from alloc.
// If alloc is nil, any allocator is acceptable. If b already meets these conditions, Move returns b.
// Otherwise it copies b and releases it. It releases b even if the copy fails.
//
// A pipeline calls Move on the batches that user code returns.
//
// The prepare function of loader.Map may also call Move on its input batch. Move and loader.Map then each
// release that batch, which is one Release more than usual. A moved batch tolerates this, but its slab may be
// freed early. If the iterator that yielded the batch will use it again, call Retain before Move.
func (b *Batch) Move(alloc Allocator) (*Batch, error) {
	refs := b.refs.Load()
	if refs < 1 {
		return nil, errors.New("batch: Move called on a batch that was already released " +
			"or was not created by batch.New or batch.From")
	}
	isExclusive := refs == 1
	if isExclusive && (alloc == nil || sameAllocator(alloc, b.alloc)) {
		return b, nil
	}
	b.moved.Store(true)
	defer b.Release()
	if alloc == nil {
		alloc = b.alloc
	}
	dst, err := allocate(b.Step, b.Layout, alloc)
	if err != nil {
		return nil, err
	}
	copy(dst.Slab, b.Slab)
	dst.Sources = b.Sources
	dst.Origins = b.Origins
	dst.Dropped = b.Dropped
	dst.Nulls = b.Nulls
	dst.Kinds = b.Kinds
	dst.Traits = b.Traits
	return dst, nil
}

// sameAllocator reports whether a == b. It returns false for types on which == would panic.
func sameAllocator(a, b Allocator) bool { return reflect.ValueOf(a).Comparable() && a == b }

// Bytes returns the size of the slab.
func (b *Batch) Bytes() int { return b.Layout.Size() }

// Retain keeps the batch valid until another call of Release.
func (b *Batch) Retain() {
	if b.refs.Add(1) <= 1 {
		panic("batch: Retain called on a batch that was already released or is in device memory")
	}
}

// Release frees the slab, unless the batch was retained.
func (b *Batch) Release() {
	switch n := b.refs.Add(-1); {
	case n == 0:
		slab := b.Slab
		b.Slab = nil // a later use panics instead of reading another batch
		b.alloc.Put(slab)
	case n == -1 && b.moved.Load():
		// Move took over the reference that the loader is now releasing.
	case n < 0:
		panic("batch: Release called on a batch that was already released")
	}
}

// Unlimited reports whether the batch's allocator has no memory limit of its own, in which case a
// loader may prefetch more batches. This is true for [Heap].
//
// A custom Allocator can opt in with this method, which receives the batch's allocator:
//
//	func (p *MyPool) Unlimited(a batch.Allocator) bool { return a == p }
//
// The comparison matters if a wrapper embeds MyPool to add a limit: the inherited method then returns false.
func (b *Batch) Unlimited() bool {
	a, ok := b.alloc.(interface{ Unlimited(Allocator) bool })
	return ok && a.Unlimited(b.alloc)
}

// Heap allocates slabs on the Go heap. It reuses them, because clearing a new
// slab takes longer than filling it.
var Heap Allocator = heap{}

type heap struct{}

// idle holds free slabs, as *[]byte.
var idle sync.Pool

func (heap) Get(n int) ([]byte, error) {
	if slab, ok := idle.Get().(*[]byte); ok && cap(*slab) >= n {
		return (*slab)[:n], nil
	}
	b := make([]byte, n+Align)
	skip := (Align - address(b)%Align) % Align // bytes to the next aligned address
	return b[skip : skip+uintptr(n) : skip+uintptr(n)], nil
}

func (heap) Unlimited(Allocator) bool { return true }

func (heap) Put(slab []byte) { idle.Put(&slab) }

// SampleError reports the sample that could not be read.
type SampleError struct {
	Sample int
	Err    error
}

// Error returns the sample and the cause.
func (e *SampleError) Error() string { return fmt.Sprintf("sample %d: %v", e.Sample, e.Err) }

// Unwrap returns the cause.
func (e *SampleError) Unwrap() error { return e.Err }

// Collate returns a function that reads a step, to be used by a loader. It
// calls get for each sample and passes the results to join, in the order of the
// step.
//
// get is called from several goroutines: up to limit samples of a step are read at
// once, or 64 if limit is 0. The limit applies per step, so a loader with 4
// workers runs up to 4 times as many reads.
//
// If get fails or panics, the function waits for the other reads and returns a
// *[SampleError]. The error of a cancelled read is not a SampleError, because the sample is not at fault.
func Collate[S, T any](get func(ctx context.Context, epoch, sample int) (S, error), join func(step Step, samples []S) (T, error), limit int) func(context.Context, Step) (T, error) {
	if limit <= 0 {
		limit = 64 // enough for a slow disk
	}
	return func(ctx context.Context, step Step) (t T, err error) {
		samples := make([]S, len(step.Samples))
		read := make([]bool, len(step.Samples)) // stays false if get calls runtime.Goexit
		err = parallel.For(ctx, len(samples), limit, func(ctx context.Context, k int) (err error) {
			sample := step.Samples[k]
			defer func() {
				if p := recover(); p != nil {
					err = &SampleError{sample, fmt.Errorf("panic: %v\n%s", p, debug.Stack())}
				}
			}()
			samples[k], err = get(ctx, step.Epoch, sample)
			if err != nil && cancelled(ctx, err) {
				return fmt.Errorf("sample %d: %w", sample, err)
			}
			if err != nil {
				return &SampleError{sample, err}
			}
			read[k] = true
			return nil
		})
		if err != nil {
			return t, err
		}
		if k := slices.Index(read, false); k >= 0 {
			return t, &SampleError{step.Samples[k], errors.New("the read function called runtime.Goexit")}
		}
		return join(step, samples)
	}
}
