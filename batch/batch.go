package batch

import (
	"errors"
	"fmt"
	"reflect"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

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

	lookaheadSlot

	alloc Allocator
	refs  atomic.Int32
	moved atomic.Bool // whether Move has copied and released this batch
}

// lookaheadSlot gives the embedded field an unexported name.
type lookaheadSlot = traits.LookaheadSlot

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
	return allocateBatch(step, layout, alloc)
}

// allocateBatch returns a new batch with a reference count of one. Its buffer comes from alloc and is not initialized.
func allocateBatch(step Step, layout Layout, alloc Allocator) (*Batch, error) {
	slab, err := alloc.Get(layout.Size())
	if err != nil {
		return nil, fmt.Errorf("batch: failed to allocate %d bytes for %d rows: %w", layout.Size(), layout.Rows(), err)
	}
	b := &Batch{Step: step, Layout: layout, Slab: slab, alloc: alloc}
	b.refs.Store(1)
	return b, nil
}

// Column returns the named column. It panics if there is none, if the batch was
// released, or if the host can't access the memory.
func (b *Batch) Column(name string) Column {
	if b.Slab == nil && b.Addr != 0 {
		panic(fmt.Sprintf("batch: column %q is in device memory, which the host cannot access", name))
	}
	if b.Traits.OnColumnRead != nil {
		b.Traits.OnColumnRead(name)
	}
	return b.Layout.Column(b.Slab, name)
}

// Bytes returns the size of the batch's data in bytes.
func (b *Batch) Bytes() int { return b.Layout.Size() }

// Retain keeps the batch valid until another call of Release.
func (b *Batch) Retain() {
	if b.refs.Add(1) <= 1 { // the count was not positive, which is also the case for a batch in device memory
		panic("batch: Retain called on a batch that was already released, is in device memory, " +
			"or was created as a struct literal")
	}
}

// Release frees the slab, unless the batch was retained.
func (b *Batch) Release() {
	switch refs := b.refs.Add(-1); {
	case refs == 0:
		slab := b.Slab
		b.Slab = nil // a later use panics instead of reading another batch
		b.alloc.Put(slab)
	case refs == -1 && b.moved.Load():
		// Move has already released the batch on behalf of its owner, so one extra Release is allowed.
	case refs < 0:
		panic("batch: Release called on a batch that was already released")
	}
}

// Move returns a batch with b's content that the caller owns exclusively, in memory from alloc.
// If alloc is nil, any allocator is acceptable. If b already meets these conditions, Move returns b.
// Otherwise it copies b and releases it. It releases b even if the copy fails.
//
// A pipeline calls Move on the batches that user code returns.
//
// After Move has copied b, one extra Release of b is allowed. So the prepare function of loader.Map may call
// Move on its input batch, even though loader.Map releases that batch afterwards. Move may free b's slab,
// so call Retain first if the iterator that yielded b will use it again.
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
	dst, err := allocateBatch(b.Step, b.Layout, alloc)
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
	traits.SetLookahead(&dst.lookaheadSlot, traits.LookaheadOf(&b.lookaheadSlot))
	return dst, nil
}

// sameAllocator reports whether a == b. It returns false for types on which == would panic.
func sameAllocator(a, b Allocator) bool { return reflect.ValueOf(a).Comparable() && a == b }
