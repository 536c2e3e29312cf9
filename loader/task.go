package loader

import (
	"reflect"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
)

// A task carries one step from planning, through its fetch, until the loop is done with the batch. It is then reused.
//
// In [Map], the batch is prepared from an input item. If that item is reference counted, the task retains it
// for as long as the batch is in use. In the methods below, the argument value is the task's batch.
type task[T any] struct {
	seq    int // sequence number of the step within the loop
	step   batch.Step
	stepAt func(index int) batch.Step // if set, the worker builds the full step from step.Index by calling it
	fetch  Fetch[T]
	done   chan fetchResult[T] // receives the result; has capacity 1
	item   any                 // the retained input item of Map, or nil

	delivery *traits.Delivery // the input item's delivery, until the loop receives the result; may be nil
}

// A fetchResult is the outcome of one fetch.
type fetchResult[T any] struct {
	value   T // the batch
	err     error
	rows    int // number of samples in the batch
	elapsed time.Duration
}

// retainInput keeps an input item of Map valid after its source has moved on to the next one.
func (t *task[T]) retainInput(item any) {
	if counted, ok := item.(refCounted); ok && !isNil(item) {
		counted.Retain()
		t.item = item
	}
	if b, ok := item.(*batch.Batch); ok && b != nil {
		t.delivery = b.Traits.Delivery
	}
}

// transferDelivery moves the input item's delivery to the batch, because the loop may be another stage that prefetches.
func (t *task[T]) transferDelivery(output T) {
	if t.delivery == nil {
		return
	}
	if b, ok := any(output).(*batch.Batch); ok && b != nil {
		b.Traits.Delivery = t.delivery
	}
	t.delivery = nil
}

// hasSeparateInput reports whether the task has retained an input item that is distinct from its batch.
func (t *task[T]) hasSeparateInput(output any) bool {
	return t.item != nil && !isSameItem(t.item, output)
}

// memoryUsage returns the number of bytes that a task uses for its batch and its retained item. All sizes
// have two special values: 0 means unknown, and pace.Scarce means that the memory comes from a limited pool.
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

// release releases the task's batch, which may be nil, and its retained item. If they are the same,
// the batch has taken over the item's reference, so it is released only once.
func (t *task[T]) release(output any) {
	if t.hasSeparateInput(output) {
		defer release(t.item)
	}
	t.item = nil
	release(output)
}

// release calls v's Release method, if it has one.
func release(v any) {
	if r, ok := v.(interface{ Release() }); ok && !isNil(v) {
		r.Release()
	}
}

// isNil reports whether v is a nil pointer.
func isNil(v any) bool {
	p := reflect.ValueOf(v)
	return p.Kind() == reflect.Pointer && p.IsNil()
}
