package loader

import (
	"reflect"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
)

// A task is a request to fetch one batch. It passes from the producer to a worker and then to the training loop, after
// which it is reused.
//
// In [Map], the batch is prepared from an input item. If that item is reference counted, the task retains it for as
// long as the batch is in use.
type task[T any] struct {
	seq    int // sequence number of the batch within the iteration
	step   batch.Step
	stepAt func(index int) batch.Step // if set, the worker builds the full step from step.Index by calling it
	fetch  Fetch[T]
	done   chan fetchResult[T] // receives the result; has capacity 1
	item   any                 // the retained input item of Map, or nil

	delivery *traits.Delivery // undoes the pipeline's count of the input item if it is never consumed; may be nil
}

// A fetchResult is the outcome of fetching one batch.
type fetchResult[T any] struct {
	value   T // the batch
	err     error
	rows    int // number of samples in the batch
	elapsed time.Duration
}

// retainInput acquires a reference to item, if it is reference counted, so that it stays valid after the source
// iterator advances. If item is a *batch.Batch, it also saves the callback that rolls back the pipeline's progress in
// case the batch never reaches the training loop.
func (t *task[T]) retainInput(item any) {
	if counted, ok := item.(refCounted); ok && !isNilPointer(item) {
		counted.Retain()
		t.item = item
	}
	if b, ok := item.(*batch.Batch); ok && b != nil {
		t.delivery = b.Traits.Delivery
	}
}

// transferDelivery moves the input batch's delivery record to the output batch. The pipeline counts a batch as consumed
// as soon as it yields the batch; the record lets a later prefetching stage undo that if it discards the output.
func (t *task[T]) transferDelivery(output T) {
	if t.delivery == nil {
		return
	}
	if b, ok := any(output).(*batch.Batch); ok && b != nil {
		b.Traits.Delivery = t.delivery
	}
	t.delivery = nil
}

// hasSeparateInput reports whether t holds a reference to an input item that is distinct from output and must therefore
// be released separately.
func (t *task[T]) hasSeparateInput(output any) bool {
	return t.item != nil && !isSameItem(t.item, output)
}

// memoryUsage returns the number of bytes that t keeps alive: the size of its output batch, plus inputSize if it also
// retains a separate input. It returns 0 if the size is unknown, or the sentinel pace.Scarce if more prefetching might
// exceed a memory limit.
func (t *task[T]) memoryUsage(cfg *Config, output any, inputSize int) int {
	batchSize := cfg.prefetchCost(output)
	switch {
	case !t.hasSeparateInput(output):
		return batchSize
	case batchSize == 0: // the total is unknown too
		return 0
	case batchSize == pace.Scarce || inputSize == pace.Scarce:
		return pace.Scarce
	}
	return batchSize + inputSize
}

// takeUnusedBatch returns the batch that was fetched but never delivered, or nil if there is none.
func (t *task[T]) takeUnusedBatch() any {
	select {
	case res := <-t.done:
		if res.err == nil {
			return res.value
		}
	default:
	}
	return nil
}

// release releases the task's output batch, which may be nil, and any input item that the task has retained. If the two
// are the same object, it is released only once.
func (t *task[T]) release(output any) {
	if t.hasSeparateInput(output) {
		defer release(t.item)
	}
	t.item = nil
	release(output)
}

// release calls v's Release method, if it has one.
func release(v any) {
	if r, ok := v.(interface{ Release() }); ok && !isNilPointer(v) {
		r.Release()
	}
}

// isNilPointer reports whether v is a nil pointer.
func isNilPointer(v any) bool {
	p := reflect.ValueOf(v)
	return p.Kind() == reflect.Pointer && p.IsNil()
}
